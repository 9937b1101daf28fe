"""Calls each target that it is given by a gRPC channel, all at once, and prints the answers."""

import sys

import grpc

channels = [grpc.insecure_channel(target) for target in sys.argv[1:]]
calls = [channel.unary_unary("/test.Backend/Who").future(b"", timeout=10) for channel in channels]
print(*(call.result().decode() for call in calls))
