api_version: quorus/v1
kind: Template
metadata:
  name: s3-put
  namespace: quorus
  description: Writes a file or a folder of an earlier step to S3
spec:
  input_schema:
    required: [file, key]
    additionalProperties: false
    properties:
      file: {type: [object, array], description: a file or a folder of an earlier step}
      key: {type: string, minLength: 1, description: "the key of the object, or of the folder"}
      bucket: {type: string, default: "", description: "default: the variable S3_BUCKET"}
      endpoint: {type: string, pattern: '^(https?://.+)?$', default: "", description: "such as https://s3.example.org; default: AWS_ENDPOINT, or Amazon"}
      region: {type: string, default: "", description: "default: AWS_REGION, or us-east-1"}
      access_key_id: {type: string, default: "", description: "default: the credentials in the variables AWS_*"}
      secret_access_key: {type: string, default: "", description: "its key, as a secret"}
      pack_as: {type: string, pattern: '^[^/]*$', default: "", description: "writes one tar file with gzip, in which the file or folder has this name"}
      image: {type: string, default: "", description: "an image of Quorus, to run in a pod or a container; default: a worker for commands"}
      profiles: {type: array, default: [], description: the profiles of that pod or container}
  steps:
    - id: put
      task: {type: exec}
      errors:
        - {if: error.details.exit_code == 2, type: InvalidInput, retryable: false}
      with:
        command: [quorus, worker, template, s3-put]
        stdin:
          bucket: "${input.bucket}"
          key: "${input.key}"
          endpoint: "${input.endpoint}"
          region: "${input.region}"
          access_key_id: "${input.access_key_id}"
          secret_access_key: "${input.secret_access_key}"
          pack_as: "${input.pack_as}"
        files: {in: {file: "${input.file}"}}
        results: {url: {}}
  output: {url: "${steps.put.output.results.url}"}
