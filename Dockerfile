# Builds the image that `make image` builds, for the architecture of this machine:
#   docker build --tag dunlin:0.4.0 .
FROM rust:1.95.0-bookworm AS build
WORKDIR /source
COPY . .
# Without cache mounts, which need the plugin buildx.
RUN scripts/image --folder /image

FROM scratch
COPY --from=build /image/system/ /
COPY --from=build --chown=65532:65532 /image/volumes/ /
USER 65532:65532
ENV BIND=0.0.0.0
ENTRYPOINT ["/usr/bin/dunlin"]
