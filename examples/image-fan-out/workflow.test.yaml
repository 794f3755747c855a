api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: a broken image is left out of the sheet
    input: &input {source: "https://images.example.org", images: [a.png, b.png, c.png, d.png]}
    steps:
      fetch: &fetched {succeed: {files: {original: an image}}}
      resize: &resized {after: 10s, succeed: {files: {thumbnail.jpg: a thumbnail}}}
      "images[2].resize": {fail: {type: OutOfMemory}}
      sheet: &joined {succeed: {files: {sheet.jpg: the sheet}}}
    expect:
      status: succeeded
      output: {total: 4, failed: 1, sheet: the sheet}
      steps: {"images[2].resize": {status: failed, attempts: 1}}
  - name: an evicted or hanging resize is tried again
    input: *input
    steps:
      fetch: *fetched
      resize: *resized
      "images[0].resize": [{fail: {type: Evicted}}, *resized]
      "images[1].resize": [hang, *resized]
      sheet: *joined
    expect:
      status: succeeded
      output: {total: 4, failed: 0, sheet: the sheet}
      steps: {"images[1].resize": {status: succeeded, attempts: 2}}
      takes: {at_least: 5m, at_most: 6m}
  - name: two broken images are one too many
    input: *input
    steps:
      fetch: *fetched
      resize: *resized
      "images[0].resize": {fail: {type: ExitCode}}
      "images[3].resize": {fail: {type: ExitCode}}
    expect:
      status: failed
      steps: {sheet: cancelled}
