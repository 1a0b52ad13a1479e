name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  package:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the versions match the tag and have release notes
        run: |
          set -x
          version=${GITHUB_REF_NAME#v}
          grep -Fx "version = \"$version\"" Cargo.toml
          grep -Fx "__version__ = \"$version\"" client/python/src/atelier_client/__init__.py
          grep -Fx "version: $version" node/deploy/helm/atelier/Chart.yaml
          grep -Fx "## $version" CHANGELOG.md
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: apt-get update && apt-get install -y --no-install-recommends python3-pip
      # If the web UI failed to build, `make package` would continue with the basic one.
      - run: make page && test -s node/ui/dist/index.html
      - run: make package
      - uses: actions/upload-artifact@v4
        with:
          name: package
          path: target/package

  publish:
    needs: package
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: package
          path: target/package
      - name: Name the images, in lowercase
        run: echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" >>"$GITHUB_ENV"
      - name: Make them the chart's defaults
        run: sed -i "s|registry.example.com/atelier:1|$IMAGE|" node/deploy/helm/atelier/values.yaml
      - run: make images chart
      - name: Push the images and the chart
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker tag atelier:latest "$IMAGE"
          docker tag atelier:cuda "$IMAGE-cuda"
          for image in "$IMAGE" "$IMAGE-cuda"; do
            digest=$(docker push "$image" | grep -o 'digest: sha256:[0-9a-f]*')
            echo "$image@${digest#digest: }" >>target/package/atelier-images.txt
          done
          helm push target/package/atelier-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - run: make checksums
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v heading="## ${GITHUB_REF_NAME#v}" '/^## / { is_wanted = $0 == heading; next } is_wanted' CHANGELOG.md |
            gh release create "$GITHUB_REF_NAME" target/package/* --verify-tag --title "$GITHUB_REF_NAME" --notes-file -
