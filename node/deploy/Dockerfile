# Atelier's two images, the targets `cpu` and `cuda`. The context is a checkout, which is compiled, or a
# directory with one Debian package of Atelier, as in `make images`:
#
#   docker build -f node/deploy/Dockerfile -t atelier .
#   docker build -f node/deploy/Dockerfile --target cpu -t atelier target/package
#
# Dockerfile.cuda is Dockerfile without its last stage.

# Debian or Ubuntu, with glibc 2.28 or later. Compiling a checkout needs Debian 13's rustup.
ARG BASE=docker.io/library/debian:trixie-slim

# One stage serves both contexts, so a package needs no other base image, and no builder has to skip a stage.
FROM $BASE AS package
WORKDIR /context
COPY . .
RUN if [ -e Cargo.toml ]; then \
        apt-get update \
        && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
            build-essential ca-certificates curl python3 rustup \
        && { command -v node || node/scripts/install-node 26; } \
        && rustup toolchain install 1.100 --profile minimal \
        && RUSTUP_TOOLCHAIN=1.100 make package \
        && mv target/package/atelier_*.deb . \
        && rm -rf target; \
    fi

FROM $BASE AS installed
# Not a bind mount: buildah's cache ignores its contents, and would keep an earlier package.
COPY --from=package /context/atelier_*.deb /package/
# Volumes and the Kubernetes manifests rely on the id 1000, so the user is created before the
# package would choose another. Ubuntu's images already have a user with that id.
RUN groupadd --non-unique --gid 1000 atelier \
    && useradd --non-unique --uid 1000 --gid 1000 --home-dir /var/lib/atelier atelier \
    && apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        ca-certificates curl /package/atelier_*.deb \
    && rm -rf /var/lib/apt/lists/* \
    && ln -s /usr/bin/atelier /usr/bin/atelierd /usr/local/bin/ \
    && install -d -o atelier -g atelier /var/lib/atelier /var/cache/atelier
ENV HOME=/var/lib/atelier HF_HOME=/var/cache/atelier/huggingface
USER 1000:1000
WORKDIR /var/lib/atelier
EXPOSE 7860 7861
HEALTHCHECK --interval=10s --start-period=1h \
    CMD curl -fs http://127.0.0.1:7860/readyz || curl -fsSk https://127.0.0.1:7860/readyz

# The CUDA 13 libraries and headers, in a folder that the engine searches. The container runtime
# supplies the driver, which must be version 580 or later.
FROM $BASE AS libraries
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ca-certificates python3-pip \
    && pip install --no-cache-dir --timeout 180 --target /opt/atelier/cuda --no-deps \
        nvidia-cuda-nvrtc==13.0.88 nvidia-cuda-crt==13.0.88 nvidia-cuda-runtime==13.0.96 \
        nvidia-cuda-cccl==13.0.85 nvidia-cublas==13.4.1.3 nvidia-cudnn-cu13==9.26.0.51

FROM installed AS cuda
ENV NVIDIA_DRIVER_CAPABILITIES=compute,utility
CMD ["atelierd", "start", "--data", "/var/lib/atelier", "--http", "0.0.0.0:7860", \
     "--backend", "cuda", "--model", "/usr/share/atelier/toy/model"]
COPY --from=libraries /opt/atelier/cuda /opt/atelier/cuda

# Last, so that it is the default target.
FROM installed AS cpu
CMD ["atelierd", "start", "--data", "/var/lib/atelier", "--http", "0.0.0.0:7860", \
     "--model", "/usr/share/atelier/toy/model"]
