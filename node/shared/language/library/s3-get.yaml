api_version: quorus/v1
kind: Template
metadata:
  name: s3-get
  namespace: quorus
  description: Fetches an object or a folder from S3, and passes it on as a file
spec:
  input_schema:
    required: [key]
    additionalProperties: false
    properties:
      key: {type: string, minLength: 1, description: "the key of an object, or of a folder"}
      bucket: {type: string, default: "", description: "default: the variable S3_BUCKET"}
      endpoint: {type: string, pattern: '^(https?://.+)?$', default: "", description: "such as https://s3.example.org; default: AWS_ENDPOINT, or Amazon"}
      region: {type: string, default: "", description: "default: AWS_REGION, or us-east-1"}
      access_key_id: {type: string, default: "", description: "default: the credentials in the variables AWS_*"}
      secret_access_key: {type: string, default: "", description: "its key, as a secret"}
      unpack: {type: boolean, default: false, description: true unpacks an object that is a tar file with gzip}
      optional: {type: boolean, default: false, description: true gives null if there is no such object or folder}
      image: {type: string, default: "", description: "an image of Quorus, to run in a pod or a container; default: a worker for commands"}
      profiles: {type: array, default: [], description: the profiles of that pod or container}
  steps:
    - id: get
      task: {type: exec}
      read_only: true
      errors:
        - {if: error.details.exit_code == 2, type: InvalidInput, retryable: false}
        - {if: error.details.exit_code == 4, type: ObjectMissing, retryable: false}
      with:
        command: [quorus, worker, template, s3-get]
        stdin:
          bucket: "${input.bucket}"
          key: "${input.key}"
          endpoint: "${input.endpoint}"
          region: "${input.region}"
          access_key_id: "${input.access_key_id}"
          secret_access_key: "${input.secret_access_key}"
          unpack: "${input.unpack}"
          optional: "${input.optional}"
        files: {out: ["file*"]}
  output: {file: "${has(steps.get.output.files.file) ? steps.get.output.files.file : null}"}
