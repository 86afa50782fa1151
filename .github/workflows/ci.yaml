# Runs the gate. For a tag vVERSION it also builds and publishes the release (docs/internals/releasing.md).
# This workflow has never run. `.ci/extended workflow` checks it with actionlint.
name: CI

on:
  push:
    branches: [main]
    tags: ["v[0-9]*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

# The scripts expect root on Debian 12, and create namespaces and mounts.
jobs:
  gate:
    runs-on: ubuntu-24.04
    container: {image: "rust:bookworm", options: --privileged --init}
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # A release's version must be newer than every other tag.
          persist-credentials: false
      - uses: actions/setup-go@v7
        with: {go-version: "1.27", cache: false}
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: actions/setup-java@v6
        with: {distribution: temurin, java-version: 25}
      # setup-python has no builds for Debian. uv reads .python-version.
      - name: Install Python and Maven
        env: {MAVEN: 3.10.3}
        run: |
          apt-get update -qq
          apt-get install -y -qq pipx
          pipx run uv python install --default
          curl -fsSL "https://archive.apache.org/dist/maven/maven-3/$MAVEN/binaries/apache-maven-$MAVEN-bin.tar.gz" | tar -xz -C /opt
          printf '%s\n' "$HOME/.local/bin" "/opt/apache-maven-$MAVEN/bin" >>"$GITHUB_PATH"
      - name: Install the tools and Rust
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -qq
          apt-get install -y -qq cmake jq
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
          rustup default "$version"
      - name: Run the gate
        if: github.ref_type != 'tag'
        run: .ci/run
      - name: Require the results of the extended checks, and run the gate
        if: github.ref_type == 'tag'
        run: .ci/extended --status && .ci/release checks

  files:
    if: github.ref_type == 'tag'
    needs: gate
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    container: {image: "rust:bookworm", options: --privileged --init}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The version must be newer than every other tag.
          persist-credentials: false
      - uses: actions/setup-go@v7
        with: {go-version: "1.27", cache: false}
      - uses: azure/setup-helm@v5
      - name: Install the tools and the image's Rust
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -qq
          apt-get install -y -qq buildah busybox-static
          version=$(sed -n 's/^FROM rust:\([0-9.]*\).*/\1/p' deploy/Containerfile)
          rustup toolchain install "$version" --profile minimal
          rustup default "$version"
      - name: Build and test the files
        env: {BUILDER: buildah, BUILDAH_ISOLATION: chroot, STORAGE_DRIVER: vfs}
        run: .ci/release files
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.architecture }}
          path: target/dist/*/*
          if-no-files-found: error

  publish:
    needs: files
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: built
      # Both architectures pack the same chart, so one copy replaces the other.
      - name: Merge the files
        run: |
          mkdir release
          for directory in built/*/"${GITHUB_REF_NAME#v}"; do
            (cd "$directory" && sha256sum --check SHA256SUMS)
            cp "$directory"/cairn* release
          done
          cd release
          sha256sum cairn* >SHA256SUMS
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
          NOTES: Read ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}/CHANGELOG.md before you upgrade.
        run: >-
          gh release create "$GITHUB_REF_NAME" release/* --repo "$GITHUB_REPOSITORY" --verify-tag
          --title "Cairn ${GITHUB_REF_NAME#v}" --notes "$NOTES" --prerelease=${{ contains(github.ref_name, '-') }}
