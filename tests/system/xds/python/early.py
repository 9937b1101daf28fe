"""Calls a service that nobody has registered yet, on one channel, until somebody does. Prints for how long the first call took to
fail, and then the first answer."""

import sys
import time

import grpc

who = grpc.insecure_channel(sys.argv[1]).unary_unary("/test.Backend/Who")
answer, failed_after = None, None
begin = time.monotonic()
while answer is None and time.monotonic() - begin < 60:
    try:
        answer = who(b"", timeout=30).decode()
    except grpc.RpcError:
        if failed_after is None:
            failed_after = time.monotonic() - begin
            print(f"{failed_after:.1f}", flush=True)
        time.sleep(0.1)
print(answer)
