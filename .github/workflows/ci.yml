# This workflow has been checked with actionlint, but has never run on a forge.
name: CI

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  verify:
    # These are the README's two commands. .ci/run adds the bundle's tests, which need Debian.
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: ./bootstrap invoke certs up
      - run: ./bootstrap nox -s verify
      - name: Keep the report and the logs of failed stages
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: verify
          path: |
            reports/verify.html
            reports/verify/
          retention-days: 14
