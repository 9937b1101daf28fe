# docker build -t orders deploy/sample    # after "docker build -f deploy/Dockerfile -t rs-registry ."
FROM python:3.15-slim
# hadolint ignore=DL3022
COPY --from=rs-registry /rs-registry /usr/local/bin/
COPY orders.py caller.py /
USER 65532:65532
STOPSIGNAL SIGTERM
ENTRYPOINT ["rs-registry", "run", "--app", "orders", "--port", "8000", "--check", "/health", "--"]
CMD ["python", "/orders.py"]
