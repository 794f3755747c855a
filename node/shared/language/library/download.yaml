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
          # A secret can't be checked before the worker has it.
          case $ADDRESS in http://* | https://*) ;; *) echo 'the address must begin with http:// or https://' >&2; exit 2 ;; esac
          [ "$(printf '%s' "$TOKEN" | tr -d '\r\n')" = "$TOKEN" ] || { echo 'the token has a line break' >&2; exit 2; }
          # Spaces, control characters, quotes, backslashes and all beyond ASCII become %XX. Line breaks at the end are removed.
          address=$(printf '%s' "$(printf '%s' "$ADDRESS")" | od -An -v -tu1 |
            awk '{ for (i = 1; i <= NF; i++) printf(($i <= 32 || $i == 34 || $i == 92 || $i >= 127) ? "%%%02X" : "%c", $i + 0) }')
          # Options come by stdin, because other users can see the arguments of a process.
          {
            printf 'url = "%s"\n' "$address"
            [ -z "$TOKEN" ] || printf 'header = "Authorization: Bearer %s"\n' "$(printf '%s' "$TOKEN" | sed 's/[\\"]/\\&/g')"
          } | curl --silent --show-error --fail --location --globoff --proto =http,https --config - --output "$QUORUS_OUT/file" --write-out '%{http_code}' >status
          # curl takes a redirect without an address, and a part of the file, for a success.
          case $(cat status) in 206 | 3*) echo "error: the server answered $(cat status), and not with the whole file" >&2; exit 22 ;; esac
          touch "$QUORUS_OUT/file"
        files: {out: [file]}
    - id: verify
      needs: [fetch]
      if: input.sha256 != '' && input.sha256.lowerAscii() != steps.fetch.output.files.file.sha256
      fail: {type: WrongHash, message: "the file has the SHA-256 ${steps.fetch.output.files.file.sha256}, expected ${input.sha256}"}
  output: {file: "${steps.fetch.output.files.file}"}
