# Atelier for the CPU. Build it in the repository's root:
#
#   docker build -f node/deploy/Dockerfile -t atelier .

FROM node:22-bookworm-slim AS ui
WORKDIR /ui
COPY node/ui/package.json node/ui/package-lock.json ./
RUN npm ci --ignore-scripts --no-audit --no-fund
COPY node/ui .
COPY node/http/tests/golden/openapi.json /http/tests/golden/
RUN npm run build

FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
COPY --from=ui /ui/dist node/ui/dist
RUN cargo build --release --locked --workspace --bin atelier --bin atelierd

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates curl \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 1000 --user-group --home-dir /var/lib/atelier atelier \
    && install -d -o atelier -g atelier /var/lib/atelier /var/cache/atelier
COPY --from=build /source/target/release/atelier /source/target/release/atelierd /usr/local/bin/
COPY node/diffusion/toy/model /usr/share/atelier/toy/model
COPY node/diffusion/toy/OFL.txt /usr/share/atelier/toy/
COPY LICENSE /usr/share/doc/atelier/
ENV HF_HOME=/var/cache/atelier/huggingface
USER 1000:1000
WORKDIR /var/lib/atelier
EXPOSE 7860 7861
HEALTHCHECK --interval=10s --start-period=1h \
    CMD curl -fs http://127.0.0.1:7860/readyz || curl -fsSk https://127.0.0.1:7860/readyz
CMD ["atelierd", "start", "--data", "/var/lib/atelier", "--http", "0.0.0.0:7860", \
     "--model", "/usr/share/atelier/toy/model"]
