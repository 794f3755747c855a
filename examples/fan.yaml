# Real commands on real files: six parts are sorted side by side, a step fails the first time and is retried, a wait sleeps, and a merge
# proves that nothing was lost on the way.
#
#   quorus try examples/fan.yaml --input '{"dir": "/tmp/fan"}'
#
# Every step can be executed twice without harm, as steps must be: files are written beside their place and then moved there.
api_version: quorus/v1
kind: Workflow
metadata:
  name: fan
  description: Sorts sixty thousand numbers in six parts and merges them.
  labels: {example: fan}
spec:
  timeout: 30m
  steps:
    - id: prepare
      description: Writes every sixth number of 1 to 60,000 to each of six files, largest first.
      task: {type: exec}
      with:
        interpreter: bash
        command: |
          set -u
          mkdir -p "$DIR"
          cd "$DIR"
          rm -f flaky.marker
          for part in 1 2 3 4 5 6; do
            seq "$part" 6 60000 | sort -rn > "part_$part.new"
            mv "part_$part.new" "part_$part.txt"
          done
          cat part_?.txt | wc -l
        env: {DIR: "${input.dir}"}

    # Each prints the sum of its part, which is then the step's `output.json`.
    - id: part_1
      needs: [prepare]
      task: {type: exec}
      with: &sort
        interpreter: bash
        command: |
          set -u
          sleep 1
          sort -n "$PART.txt" > "$PART.new"
          mv "$PART.new" "$PART.sorted"
          awk '{ sum += $1 } END { printf "%d", sum }' "$PART.sorted"
        workdir: "${input.dir}"
        env: {PART: part_1}
    - id: part_2
      needs: [prepare]
      task: {type: exec}
      with: {<<: *sort, env: {PART: part_2}}
    - id: part_3
      needs: [prepare]
      task: {type: exec}
      with: {<<: *sort, env: {PART: part_3}}
    - id: part_4
      needs: [prepare]
      task: {type: exec}
      with: {<<: *sort, env: {PART: part_4}}
    - id: part_5
      needs: [prepare]
      task: {type: exec}
      with: {<<: *sort, env: {PART: part_5}}
    - id: part_6
      needs: [prepare]
      task: {type: exec}
      with: {<<: *sort, env: {PART: part_6}}

    - id: flaky
      description: Fails the first time, so that the retry is needed.
      needs: [part_1, part_2, part_3, part_4, part_5, part_6]
      task: {type: exec}
      with:
        interpreter: bash
        command: |
          if [ -e flaky.marker ]; then
            echo "the second try works"
          else
            touch flaky.marker
            echo "the first try fails, on purpose" >&2
            exit 1
          fi
        workdir: "${input.dir}"
      retry: {max_attempts: 3, initial_interval: 500ms, jitter: none}

    - id: pause
      needs: [flaky]
      wait: {for: 2s}

    - id: total
      description: What the parts add up to, computed by the cluster.
      needs: [part_1, part_2, part_3, part_4, part_5, part_6]
      set: "${steps.part_1.output.json + steps.part_2.output.json + steps.part_3.output.json + steps.part_4.output.json + steps.part_5.output.json + steps.part_6.output.json}"

    - id: merge
      description: Merges the sorted parts, and fails if their sum is not the one computed.
      needs: [pause, total]
      task: {type: exec}
      with:
        interpreter: bash
        command: |
          set -u
          sort -nm part_?.sorted > merged.new
          mv merged.new merged.txt
          sum=$(awk '{ sum += $1 } END { printf "%d", sum }' merged.txt)
          [ "$sum" = "$EXPECTED" ] || { echo "the sum is $sum, not $EXPECTED" >&2; exit 1; }
          wc -l < merged.txt
        workdir: "${input.dir}"
        env: {EXPECTED: "${steps.total.output}"}
      retry: {max_attempts: 2, non_retryable: [ExitCode]}
  output:
    file: "${input.dir}/merged.txt"
    lines: "${steps.merge.output.json}"
    sum: "${steps.total.output}"
