# The job that all workflows share.
name: Run
on:
  workflow_call:
    inputs:
      target: {type: string, required: true, description: The make target}
      stage: {type: string, description: The stage of test-long}
permissions:
  contents: read
jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      # Pinned, because a newer clippy has new warnings, and warnings fail the build.
      image: rust:1.100.1-bookworm
      options: --privileged --init --cgroupns=host
      # The tests mount overlayfs there, whose upper directory cannot be on overlayfs.
      volumes: [/tmp, /var/tmp]
    steps:
      - uses: actions/checkout@v6
        # `make upgrade` builds earlier releases.
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v2
        with: {micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none}
      - name: Set up
        run: |
          git config --system --add safe.directory "$PWD"
          rustup component add clippy rustfmt
          # Debian 12's clients are too old for the tests.
          micromamba create --yes --quiet --prefix /opt/clients --channel conda-forge docker-cli=28 kubernetes-client=1.32
          ln -s /opt/clients/bin/docker /opt/clients/bin/kubectl /usr/local/bin
      - if: inputs.stage == 'deny'
        run: cargo install --locked cargo-deny
      - if: inputs.stage == 'fuzz'
        run: cargo install --locked cargo-fuzz
      - run: .ci/run "$GOAL"
        env:
          GOAL: ${{ inputs.target }}
          STAGES: ${{ inputs.stage }}
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs-${{ inputs.stage || inputs.target }}
          path: |
            target/test-logs
            target/test-long
            target/fuzz/artifacts
      - if: inputs.target == 'release'
        uses: actions/upload-artifact@v6
        with: {name: release, path: target/dist/release, if-no-files-found: error}
