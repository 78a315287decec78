# From the repository's root:
#
#   docker build -f deploy/Dockerfile -t localhost/quoin:0.6.0 .
#   docker build -f deploy/Dockerfile -t localhost/quoin-nfs:2 --target nfs .     (only for shares)
#
# The images have the same files as those of `cargo xtask image`. The tools come from Debian 12, because newer versions
# of mkfs turn on features that older kernels cannot mount. The NFS server comes from Debian 13's backports.
FROM rust:1.95-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends libcap2-bin python3-pip
WORKDIR /src
COPY . .
# For `quoin --version`.
ARG QUOIN_COMMIT
# The capability is for the chart's value `ioFlusher`.
RUN cargo xtask image && setcap cap_sys_resource=p target/image/files/usr/bin/quoin

FROM scratch AS nfs
COPY --from=build /src/target/image/nfs-files/ /
ENV PATH=/usr/bin
ENTRYPOINT ["/usr/bin/serve-share"]

FROM scratch
COPY --from=build /src/target/image/files/ /
ENV PATH=/usr/local/sbin:/usr/bin
USER 65532:65532
ENTRYPOINT ["/usr/bin/quoin"]
