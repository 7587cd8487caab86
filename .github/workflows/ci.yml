# This workflow has been checked with actionlint, but has never run on a forge.
name: CI

# There is no pull_request trigger, because a fork's code would run as root on the runner.
on:
  push:
    branches: ["**"]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  verify:
    # .ci/run needs root on Debian. CONTRIBUTING.md describes this runner.
    runs-on: [self-hosted, citadelle]
    # .ci/run takes 35 minutes at most; the rest is a margin for a slow runner without a cache.
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: bash .ci/run
      - name: Keep the report and the logs of failed stages
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: verify
          path: |
            reports/verify.html
            reports/verify/
          retention-days: 14
