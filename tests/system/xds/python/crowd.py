"""Has many calls under way at once on one channel, and prints how many failed, with one of the reasons."""

import sys

import grpc

channel = grpc.insecure_channel(sys.argv[1])
# Once there is a connection, all calls begin at the same moment.
channel.unary_unary("/test.Backend/Who")(b"", timeout=10)
slow = channel.unary_unary("/test.Backend/Slow")
calls = [slow.future(b"", timeout=60) for _ in range(int(sys.argv[2]))]
failures = [error for error in (call.exception() for call in calls) if error]
print(len(failures), *(error.details() for error in failures[:1]))
