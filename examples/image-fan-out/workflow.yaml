# Makes a thumbnail of each image of a batch, and a contact sheet of all. README.md has the commands.
api_version: quorus/v1
kind: Workflow
metadata:
  name: image-fan-out
  owner: media@example.org
  description: Makes the thumbnails and the contact sheet of a batch of images.
  labels: {example: image-fan-out}
spec:
  timeout: 6h
  input_schema:
    type: object
    required: [source, images]
    properties:
      source: {type: string, pattern: "^https?://"}
      images: {type: array, minItems: 1, items: {type: string, pattern: "^[A-Za-z0-9][A-Za-z0-9._-]*$"}}
  steps:
    - id: images
      for_each:
        in: "${input.images}"
        max_parallel: 32
        max_failures: 1
        collect: "${steps.resize.output.files['thumbnail.jpg']}"
        steps:
          - id: fetch
            task: {type: quorus.container, queue: images}
            limits: [image-source]
            with:
              image: localhost/image-tools:1
              command: [curl, --fail, --silent, --show-error, --output, /quorus/out/original, "${input.source}/${item}"]
              files: {out: [original]}
            retry: {max_attempts: 4, initial_interval: 1s, max_interval: 30s}
          - id: resize
            needs: [fetch]
            # An image that is fetched is finished before more are fetched.
            task: {type: quorus.container, queue: images, priority: 2}
            with:
              image: localhost/image-tools:1
              command: [convert, "/quorus/in/original[0]", -auto-orient, -thumbnail, 200x200, /quorus/out/thumbnail.jpg]
              # A small file may unpack to a huge picture.
              memory: 512MiB
              files:
                in: {original: "${steps.fetch.output.files.original}"}
                out: [thumbnail.jpg]
            attempt_timeout: 5m
            retry: {max_attempts: 2, initial_interval: 1s, jitter: none, non_retryable: [ExitCode, OutOfMemory]}
    - id: sheet
      needs: [images]
      task: {type: quorus.container, queue: images}
      with:
        image: localhost/image-tools:1
        command: convert $(ls -v /quorus/in/thumbnails/*) +append /quorus/out/sheet.jpg
        files:
          in: {thumbnails: "${steps.images.output.items.filter(file, file != null)}"}
          out: [sheet.jpg]
  output:
    total: "${steps.images.output.total}"
    failed: "${steps.images.output.failed}"
    sheet: "${steps.sheet.output.files['sheet.jpg']}"
