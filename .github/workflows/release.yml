name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  package:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      # The tests mount file systems and create network namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - name: Check that the tag matches the version in Cargo.toml
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: ./.github/actions/setup
      - run: make package-test package
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/package

  compose:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - run: docker compose build --build-arg "CORTEN_COMMIT=${GITHUB_SHA::12}"
      - run: docker compose up --detach --no-build
      - run: examples/compose/check.sh
      - if: failure()
        run: docker compose logs --tail 200

  push:
    needs: [test, package, compose]
    runs-on: ubuntu-24.04
    env:
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v5
      - uses: azure/setup-helm@v4
      - uses: actions/download-artifact@v5
        with:
          name: packages
          path: packages
      - name: Name the artifacts
        # Registries accept only lower-case names.
        run: |
          {
            echo "VERSION=${GITHUB_REF_NAME#v}"
            echo "IMAGE=${REGISTRY:?set the repository variable REGISTRY}/${GITHUB_REPOSITORY,,}"
            echo "CHARTS=oci://$REGISTRY/${GITHUB_REPOSITORY_OWNER,,}/charts"
          } >>"$GITHUB_ENV"
      - name: Check the image's version and commit
        run: |
          docker load --input "packages/corten-$VERSION-linux-x86_64-image.tar"
          docker run --rm "corten:$VERSION" --version | grep -xF "corten $VERSION (${GITHUB_SHA::12})"
      - name: Package the chart with the published image as its default
        run: |
          sed -i "s|^  repository: corten$|  repository: $IMAGE|" examples/kubernetes/corten/values.yaml
          helm package examples/kubernetes/corten
          helm template "corten-$VERSION.tgz" | grep -F "image: \"$IMAGE:$VERSION\""
      - name: Push the image and the chart
        run: |
          docker login "$REGISTRY" --username "$USERNAME" --password-stdin <<<"$TOKEN"
          helm registry login "$REGISTRY" --username "$USERNAME" --password-stdin <<<"$TOKEN"
          docker tag "corten:$VERSION" "$IMAGE:$VERSION"
          docker push "$IMAGE:$VERSION"
          helm push "corten-$VERSION.tgz" "$CHARTS"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          TOKEN: ${{ secrets.REGISTRY_TOKEN }}

  publish:
    needs: push
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: packages
      - run: >-
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes
          --prerelease="$IS_PRERELEASE" ./*
        env:
          IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
          GH_TOKEN: ${{ github.token }}
