# Builds and publishes a release for a tag such as v1.2.3. CONTRIBUTING.md lists the secrets and variables.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

env:
  ASSUME_YES: "1"

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-24.04
    steps:
      - name: Require the signing key
        env:
          HAS_KEY: ${{ secrets.GPG_PRIVATE_KEY != '' }}
        run: |
          [ "$HAS_KEY" = true ] || { echo "::error::Unsigned files are not published: set the secret GPG_PRIVATE_KEY." && exit 1; }
      - uses: actions/checkout@93cb6efe18208431cddfb8368fd83d5badbf9bfd # v5.0.1
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - name: Install Rust
        run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - name: Check the advisories
        run: make advisories

  build:
    needs: check
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, target: x86_64-unknown-linux-gnu, image: amd64 }
          - { runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-gnu, image: arm64 }
          - { runner: macos-15, target: aarch64-apple-darwin }
          - { runner: macos-15-intel, target: x86_64-apple-darwin }
    runs-on: ${{ matrix.runner }}
    env:
      LOCKGATE_BIN: target/${{ matrix.target }}/release
    steps:
      - uses: actions/checkout@93cb6efe18208431cddfb8368fd83d5badbf9bfd # v5.0.1
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install Rust
        run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
        if: runner.os == 'Linux'
      - uses: ./.github/actions/toolchains
        if: runner.os == 'Linux'
      - name: Build the program
        if: runner.os == 'macOS'
        run: cargo build --release --locked --package lockgate --bin lockgate --target ${{ matrix.target }}
      # The runner's own glibc is newer than the packages allow.
      - name: Build the program for glibc 2.34, the packages and the container image
        if: runner.os == 'Linux'
        run: |
          scripts/requirements container
          export DIST=target/linux
          make portable PORTABLE=${{ matrix.target }}
          mv "$(scripts/container)" "$DIST/lockgate-image-${{ matrix.image }}.tar"
      - name: Build the static program
        if: runner.os == 'Linux'
        run: |
          sudo apt-get update && sudo apt-get install --yes musl-tools
          rustup target add "$(uname -m)-unknown-linux-musl"
          TARGET_CC=musl-gcc scripts/static target/linux/static/linux_${{ matrix.image }} --release --locked --package lockgate --bin lockgate
      - name: Start the program
        run: |
          "$LOCKGATE_BIN/lockgate" --version
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: ${{ matrix.target }}
          # Two patterns, so that the paths in the artifact start below target/.
          path: |
            ${{ env.LOCKGATE_BIN }}/lockgate
            target/linux
          if-no-files-found: error

  test:
    needs: check
    strategy:
      fail-fast: false
      matrix:
        suite: [basics, clients, cluster, durability, clouds, machines, images]
    runs-on: ubuntu-24.04
    # The suites need root on Debian without systemd, and start machines and containers of their own.
    container:
      image: rust:bookworm
      options: --privileged --init
    # Two hours for the suite, and one for the first build.
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@93cb6efe18208431cddfb8368fd83d5badbf9bfd # v5.0.1
        with:
          persist-credentials: false
          # Upgrades are tested with a build of the last release.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - uses: ./.github/actions/toolchains
      - name: Install Rust
        run: |
          rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
          rustup component add clippy rustfmt
      - name: Run the suite
        run: |
          git config --global --add safe.directory "$PWD"
          make requirements test-release ONLY=${{ matrix.suite }}
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        if: failure()
        with:
          name: logs-${{ matrix.suite }}
          path: .cache/test-release/*.log
          include-hidden-files: true

  publish:
    needs: [build, test]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
      # For signatures and provenance without a stored key.
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@93cb6efe18208431cddfb8368fd83d5badbf9bfd # v5.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          path: target
          merge-multiple: true
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - uses: ./.github/actions/toolchains
      - name: Install syft and cosign
        run: |
          micromamba create --quiet --yes --prefix "$RUNNER_TEMP/tools" --channel conda-forge syft=1.44.0 cosign=3.0.4
          echo "$RUNNER_TEMP/tools/bin" >>"$GITHUB_PATH"
      - name: Write the files of the release
        env:
          GPG_PRIVATE_KEY: ${{ secrets.GPG_PRIVATE_KEY }}
          PROVIDER_REPOSITORY: ${{ vars.PROVIDER_REPOSITORY }}
          STATIC: target/linux/static
        run: |
          gpg --batch --import <<<"$GPG_PRIVATE_KEY"
          GPG_KEY=$(gpg --list-secret-keys --with-colons | awk -F : '$1 == "fpr" && !seen++ { print $10 }')
          export GPG_KEY
          LOCKGATE_BIN=target/x86_64-unknown-linux-gnu/release scripts/dist aarch64-unknown-linux-gnu {aarch64,x86_64}-apple-darwin
          cp -r target/linux/. target/dist/
          ansible/tests/galaxy.sh target/dist
          scripts/sbom
          scripts/download
          for signature in target/dist/{download,release}/*_SHA256SUMS.sig; do gpg --verify "$signature" "${signature%.sig}"; done
      - uses: actions/attest-build-provenance@96278af6caaf10aea03fd8d33a09a777ca52d62f # v3.2.0
        with:
          subject-path: |
            target/dist/download/*
            target/dist/release/*
      - name: Publish and sign the container image
        id: image
        env:
          TOKEN: ${{ github.token }}
        run: |
          name=ghcr.io/${GITHUB_REPOSITORY,,}
          # cosign and the attestation read Docker's logins, and podman falls back to them.
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          podman manifest create images
          for archive in target/dist/lockgate-image-*.tar; do podman manifest add images "oci-archive:$archive"; done
          podman manifest push --all --digestfile target/digest images "docker://$name:${GITHUB_REF_NAME#v}"
          cosign sign --yes --recursive "$name@$(cat target/digest)"
          printf 'name=%s\ndigest=%s\n' "$name" "$(cat target/digest)" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@96278af6caaf10aea03fd8d33a09a777ca52d62f # v3.2.0
        with:
          subject-name: ${{ steps.image.outputs.name }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes target/dist/download/* target/dist/release/*
      # The registry reads a repository named terraform-provider-lockgate: its pages, and the signed files of its releases.
      - name: Publish the provider for the Terraform registry
        if: vars.PROVIDER_REPOSITORY
        env:
          GH_TOKEN: ${{ secrets.PROVIDER_TOKEN }}
          REPOSITORY: ${{ vars.PROVIDER_REPOSITORY }}
        run: |
          gh auth setup-git
          gh repo clone "$REPOSITORY" target/provider
          cd target/provider
          git rm -r --quiet --ignore-unmatch docs examples
          cp -r ../dist/registry/. .
          git add --all
          git -c user.name="$GITHUB_ACTOR" -c user.email="$GITHUB_ACTOR@users.noreply.github.com" \
            commit --allow-empty --message "Release $GITHUB_REF_NAME"
          git tag "$GITHUB_REF_NAME"
          git push origin HEAD "$GITHUB_REF_NAME"
          gh release create "$GITHUB_REF_NAME" --repo "$REPOSITORY" --verify-tag --notes "" ../dist/release/*

  manual:
    needs: publish
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      pages: write
      id-token: write
    environment: github-pages
    steps:
      - uses: actions/checkout@93cb6efe18208431cddfb8368fd83d5badbf9bfd # v5.0.1
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - uses: ./.github/actions/toolchains
      - run: make manual
      - uses: actions/upload-pages-artifact@7b1f4a764d45c48632c6b24a0339c27f5614fb0b # v4.0.0
        with:
          path: target/manual
      - uses: actions/deploy-pages@d6db90164ac5ed86f2b6aed7e0febac5b3c0c03e # v4.0.5
