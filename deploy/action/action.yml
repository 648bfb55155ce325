name: orrery-sim
description: Runs a test of orrery-sim or its search for flaky tests, one shard of either, or the merge of the shards, and keeps the reports
inputs:
  file:
    description: The TOML file of the test. It is required, except with `flaky`
  flaky:
    description: If true, run `orrery-sim flaky` on the project's own tests, in place of a file
    default: "false"
  arguments:
    description: With `flaky`, its further flags and its command, such as `--tolerate 1s -- pytest tests`. Quotes group words, and nothing is expanded
  seeds:
    description: The number of seeds, of all shards together. By default the file sets it
  from:
    description: The first seed
  date:
    description: The day on which the runs start, as YYYY-MM-DD. Set it if shards may start on different days. By default the file sets it, or it is tomorrow
  time:
    description: Start no seed after this time, such as 10m. By default all of `seeds` run. A shard of a file ignores it
  shard:
    description: Run only part I/N of the seeds, counting from 1
  merge:
    description: If true, run no seeds, but combine the shards into one verdict and shrink its failure. For a file, this writes no JUnit
    default: "false"
  name:
    description: The name of the artifact. It follows from the file, so set it if a workflow tests one file twice
  directory:
    description: The directory of saved failures, if the file sets another than regressions/NAME. With `flaky`, it is regressions/flaky by default
  package:
    description: The exact path or URL of a wheel. By default the action builds its own commit, with the runner's Rust
runs:
  using: composite
  steps:
    - name: Install orrery-sim
      shell: bash
      run: '"$GITHUB_ACTION_PATH/install.sh"'
      env:
        INPUT_PACKAGE: ${{ inputs.package }}
    - name: Name the artifacts
      id: artifacts
      shell: bash
      run: echo "name=$("$GITHUB_ACTION_PATH/name.sh")" >>"$GITHUB_OUTPUT"
      env:
        INPUT_FILE: ${{ inputs.file }}
        INPUT_NAME: ${{ inputs.name }}
    - name: Fetch the shards
      if: inputs.merge == 'true'
      uses: actions/download-artifact@v8
      with:
        pattern: ${{ steps.artifacts.outputs.name }}-shard-*
        merge-multiple: true
        path: ${{ runner.temp }}/orrery-sim/shards/${{ steps.artifacts.outputs.name }}
    - name: Simulate
      id: simulate
      shell: bash
      run: '"$GITHUB_ACTION_PATH/run.sh"'
      env:
        INPUT_FILE: ${{ inputs.file }}
        INPUT_SEEDS: ${{ inputs.seeds }}
        INPUT_FROM: ${{ inputs.from }}
        INPUT_DATE: ${{ inputs.date }}
        INPUT_TIME: ${{ inputs.time }}
        INPUT_SHARD: ${{ inputs.shard }}
        INPUT_FLAKY: ${{ inputs.flaky }}
        INPUT_ARGUMENTS: ${{ inputs.arguments }}
        INPUT_MERGE: ${{ inputs.merge }}
        INPUT_NAME: ${{ inputs.name }}
        INPUT_DIRECTORY: ${{ inputs.directory }}
    - name: Keep the reports
      if: always() && steps.simulate.outputs.reports
      uses: actions/upload-artifact@v7
      with:
        name: ${{ steps.simulate.outputs.artifact }}
        path: ${{ steps.simulate.outputs.reports }}
        overwrite: true
