# docker build -f deploy/Dockerfile -t rs-registry .
# deploy/release.sh makes the same image without Docker, and reads its settings from the last part of this file.
# The version of rust-toolchain.toml.
FROM rust:1.100.1-slim-bookworm AS build
ENV RUSTUP_TOOLCHAIN=1.100.1
WORKDIR /src
COPY . .
RUN INSTALL_TOOLS=1 deploy/build.sh \
    && INSTALL_TOOLS=1 packaging/release/layer.sh target/*-unknown-linux-musl/dist/rs-registry layer.tar \
    && mkdir /image \
    && tar --extract --file layer.tar --directory /image

FROM scratch
COPY --from=build /image/ /
USER 65532:65532
VOLUME /data
# Where `dev` keeps its state.
WORKDIR /data
# For a node without cluster settings. Flags, ordinary variables and the config file all take precedence.
ENV RS_REGISTRY_DEFAULT_HTTP_ADDR=[::]:8761
ENV RS_REGISTRY_DEFAULT_DATA_DIR=/data/node
# Not the peer port, which `docker run -P` would publish. Containers on one network reach it regardless.
EXPOSE 8761
# Finds the port and scheme in the node's flags, variables and config file, unless RS_REGISTRY_URLS is set.
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 CMD ["/rs-registry", "health"]
ENTRYPOINT ["/rs-registry"]
CMD ["serve"]
