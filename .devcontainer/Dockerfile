# Debian 12 with the toolchains, for the dev container and for the workflows in .github.
FROM rust:1.100-bookworm

COPY --from=node:26-bookworm-slim /usr/local /usr/local
COPY --from=python:3.15-slim-bookworm /usr/local /usr/local
COPY --from=golang:1.27-bookworm /usr/local/go /usr/local/go
COPY --from=mambaorg/micromamba:2 /bin/micromamba /usr/local/bin/
ENV PATH=$PATH:/usr/local/go/bin LANG=C.UTF-8

# The mounted checkout belongs to another user, so Git must be told to trust it.
RUN apt-get update \
    && apt-get install -y --no-install-recommends default-jre-headless libclang-dev procps shellcheck \
    && rm -rf /var/lib/apt/lists/* \
    && rustup component add clippy rustfmt llvm-tools \
    && git config --system safe.directory '*'
