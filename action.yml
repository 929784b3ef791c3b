name: rlock
description: Wait for a lock, and hold it until the job ends. The variable RLOCK_URL or a config file names the store.
inputs:
  key:
    description: The key to lock. For several keys, give one on each line.
    required: true
  wait:
    description: Fail the step if the lock is still busy after this long, such as 30m. By default there is no limit.
    required: false
  ttl:
    description: The length of the lease, 30s by default. A longer lease outlasts a longer outage of the store.
    required: false
  archive:
    description: >-
      The URL or the path of a release archive, for a runner without rlock 0.8.0 or later in its PATH. By default it is
      the archive of this version among the releases of the action's repository.
    required: false
  sha256:
    description: The checksum of that archive. By default it comes from the file SHA256SUMS beside the archive.
    required: false
outputs:
  claim:
    description: The claim of this step alone, for `rlock release`. RLOCK_CLAIM also has the claims of earlier steps.
    value: ${{ steps.lock.outputs.claim }}
runs:
  using: composite
  steps:
    # The inputs travel in variables, so that no shell interprets them.
    - id: lock
      shell: bash
      env:
        INPUT_KEY: ${{ inputs.key }}
        INPUT_WAIT: ${{ inputs.wait }}
        INPUT_TTL: ${{ inputs.ttl }}
        INPUT_ARCHIVE: ${{ inputs.archive }}
        INPUT_SHA256: ${{ inputs.sha256 }}
        ACTION_REPOSITORY: ${{ github.action_repository }}
      run: exec bash "$GITHUB_ACTION_PATH/packaging/action.sh"
