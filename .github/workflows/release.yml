# Builds and tests the packages of each platform. For a tag, it attaches them to a GitHub release.
# Publishing to registries is opt-in: see packaging/README.md.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {runner: ubuntu-24.04, target: x86_64-unknown-linux-musl, kinds: wheel npm archive deb image app-python app-node app-php app-ruby}
          - {runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-musl, kinds: wheel npm archive deb image}
          - {runner: macos-15, target: aarch64-apple-darwin, kinds: wheel npm archive}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Read the version
        run: cargo metadata --no-deps --format-version 1 | jq -r '"VERSION=" + .packages[0].version' >>"$GITHUB_ENV"
      - name: Check that the tag matches Cargo.toml
        if: github.event_name == 'push'
        run: test "$GITHUB_REF_NAME" = "v$VERSION"
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install -y musl-tools
      - run: rustup target add ${{ matrix.target }}
      - run: packaging/build ${{ matrix.kinds }}
      - run: packaging/test dist
      - name: Run the demo from the Debian package and the image
        if: runner.os == 'Linux'
        run: |
          sudo apt-get install -y ./dist/*.deb
          systemd-analyze verify sekali.service
          /usr/bin/sekali demo
          docker run --rm "sekali:$VERSION" demo --folder /data/demo
      - name: Keep only one copy of the npm launcher
        if: matrix.target != 'x86_64-unknown-linux-musl'
        run: rm "dist/sekali-$VERSION.tgz"{,.sha256}
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.target }}
          path: dist
          if-no-files-found: error

  release:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          gh release view "$GITHUB_REF_NAME" ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes --prerelease="$PRERELEASE"
          gh release upload "$GITHUB_REF_NAME" --clobber ./*

  pypi:
    if: vars.PUBLISH_PYPI == 'true'
    needs: release
    runs-on: ubuntu-24.04
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - run: mkdir dist && mv ./sekali-*.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true

  npm:
    if: vars.PUBLISH_NPM == 'true'
    needs: release
    runs-on: ubuntu-24.04
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Publish the binaries, then the launcher that depends on them
        env:
          DIST_TAG: ${{ contains(github.ref_name, '-') && 'next' || 'latest' }}
        run: |
          version=${GITHUB_REF_NAME#v}
          for file in sekali-{linux,darwin}-*.tgz "sekali-$version.tgz"; do
            # A second run skips what the first one published.
            npm view "${file%"-$version.tgz"}@$version" version 2>/dev/null || npm publish "./$file" --tag "$DIST_TAG"
          done

  image:
    if: vars.PUBLISH_IMAGE != ''
    needs: release
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - env:
          IMAGE: ${{ vars.PUBLISH_IMAGE }}
          IMAGE_USER: ${{ secrets.IMAGE_USER }}
          IMAGE_TOKEN: ${{ secrets.IMAGE_TOKEN }}
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login "${IMAGE%%/*}" --username "$IMAGE_USER" --password-stdin <<<"$IMAGE_TOKEN"
          for cpu in x86_64 aarch64; do
            docker load --input "sekali-v$version-$cpu-unknown-linux-musl.image.tar"
            docker tag "sekali:$version" "$IMAGE:$version-$cpu"
            docker push "$IMAGE:$version-$cpu"
          done
          docker buildx imagetools create --tag "$IMAGE:$version" "$IMAGE:$version"-{x86_64,aarch64}
