"""Calls backends without a pause by a gRPC channel, and prints for each call its begin, its end and the answer."""

import sys
import time

import grpc

channel = grpc.insecure_channel("xds:///orders")

who = channel.unary_unary("/test.Backend/Who")
while True:
    begin = time.time_ns() // 1000
    try:
        answer = who(b"", timeout=10).decode()
    except grpc.RpcError as error:
        answer = f"failed: {error.code()} {error.details()}"
    print(begin, time.time_ns() // 1000, answer.replace("\n", " "))
    sys.stdout.flush()
    time.sleep(0.002)
