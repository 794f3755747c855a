api_version: quorus/v1
kind: Template
metadata:
  name: download
  namespace: quorus
  description: Downloads a file of any size, and passes it on; the worker needs curl
spec:
  input_schema:
    required: [url]
    additionalProperties: false
    properties:
      url: {type: string, description: "an http or https address, which may be a secret"}
      sha256: {type: string, pattern: '^([0-9a-fA-F]{64})?$', default: "", description: the hash that the file must have}
      token: {type: string, default: "", description: "a bearer token, as a secret"}
  steps:
    - id: fetch
      task: {type: exec}
      read_only: true
      with:
        stop_on_error: true
        env: {ADDRESS: "${input.url}", TOKEN: "${input.token}"}
        command: |
          quoted() { printf '%s' "$1" | tr -d '\r\n' | sed 's/[\\"]/\\&/g'; }
          # Options come by stdin, because other users can see the arguments of a process.
          {
            printf 'url = "%s"\n' "$(quoted "$ADDRESS" | sed 's/ /%20/g')"
            [ -z "$TOKEN" ] || printf 'header = "Authorization: Bearer %s"\n' "$(quoted "$TOKEN")"
          } | curl --silent --show-error --fail --location --globoff --proto =http,https --config - --create-dirs --output "$QUORUS_OUT/file"
          touch "$QUORUS_OUT/file"
        files: {out: [file]}
    - id: verify
      needs: [fetch]
      if: input.sha256 != '' && input.sha256.lowerAscii() != steps.fetch.output.files.file.sha256
      fail: {type: WrongHash, message: "the file has the SHA-256 ${steps.fetch.output.files.file.sha256}, expected ${input.sha256}"}
  output: {file: "${steps.fetch.output.files.file}"}
