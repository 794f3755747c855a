api_version: quorus/v1
kind: Template
metadata:
  name: email
  namespace: quorus
  description: Sends an e-mail in plain text over SMTP; the worker needs curl
spec:
  input_schema:
    required: [server, from, to, subject, text]
    additionalProperties: false
    $defs:
      address: {type: string, pattern: '^[^\s<>,;"\\@]+@[^\s<>,;"\\@]+$'}
    properties:
      server: {type: string, pattern: '^smtps?://', description: "such as smtp://mail.example.org:587, or smtps:// for port 465"}
      from: {$ref: "#/$defs/address", description: the address of the sender}
      to: {type: array, minItems: 1, items: {$ref: "#/$defs/address"}, description: the addresses of the recipients}
      subject: {type: string, description: "the subject, in which line breaks become spaces"}
      text: {type: string, description: the message}
      user: {type: string, default: "", description: the user at the server}
      password: {type: string, default: "", description: "the password, as a secret"}
      tls: {type: boolean, default: true, description: false to allow a server without encryption}
  steps:
    - id: send
      task: {type: exec}
      with:
        stop_on_error: true
        env: {SMTP_USER: "${input.user}", SMTP_PASSWORD: "${input.password}"}
        stdin: "${input.text}"
        command: |
          # A line break would begin another option.
          quoted() { printf '%s\n' "$1" | sed 's/[\\"]/\\&/g' | awk '{ gsub(/\r/, "\\r"); printf "%s%s", (NR > 1 ? "\\n" : ""), $0 }'; }
          work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
          # Options stand in a file, because other users can see the arguments of a process.
          printf '%s\n' "${input.to.map(address, 'mail-rcpt = "' + address + '"').join('\n')}" >"$work/options"
          [ -z "$SMTP_USER" ] || printf 'user = "%s:%s"\n' "$(quoted "$SMTP_USER")" "$(quoted "$SMTP_PASSWORD")" >>"$work/options"
          [ "${input.tls}" = false ] || echo ssl-reqd >>"$work/options"
          # An encoded subject can't add a header. Each attempt has the same id, so receivers can drop a repetition.
          printf '%s\r\n' \
            "From: ${input.from}" \
            "To: ${input.to.join(',\r\n ')}" \
            "Subject: ${input.subject.matches('^[!-<>-~]([ -<>-~]{0,66}[!-<>-~])?$') ? input.subject : input.subject.lines().join(' ').replace('\r', ' ').split('').chunks(9).map(part, '=?UTF-8?B?' + base64.encode(part.join()) + '?=').join('\r\n ')}" \
            "Date: ${now.format('%a, %d %b %Y %H:%M:%S +0000')}" \
            "Message-ID: <$QUORUS_IDEMPOTENCY_KEY@${input.from.split('@')[1]}>" \
            'MIME-Version: 1.0' 'Content-Type: text/plain; charset=utf-8' 'Content-Transfer-Encoding: base64' '' >"$work/message"
          awk '{ sub(/\r$/, ""); printf "%s\r\n", $0 }' | base64 | tr -d '\n' | fold -w 76 | awk '{ printf "%s\r\n", $0 }' >>"$work/message"
          # Only the dialog has the replies of the server. It also has the password, so it is never shown.
          send() {
            code=0
            # Given a file, curl would greet the server with its name.
            curl --silent --show-error --verbose --globoff --config "$work/options" "$@" \
              --mail-from "${input.from}" --upload-file - --url "${input.server}" <"$work/message" 2>"$work/dialog" || code=$?
            refused=$(tr -d '\r' <"$work/dialog" | awk '/^> / { to = sub(/^> RCPT TO:</, "") ? substr($0, 1, length($0) - 1) : "" }
              /^< [45][0-9][0-9]( |$)/ && to != "" { printf "%s%s (%s)", (n++ ? ", " : ""), to, substr($0, 3) }')
            reply=$(tr -d '\r' <"$work/dialog" | awk '/^> QUIT/ { exit } /^< [0-9][0-9][0-9]( |$)/ { last = substr($0, 3) } END { print last }')
          }
          fail() { # fail CAUSE RETRYABLE MESSAGE
            printf '%s\n' "$3" >&2
            text=$(printf '%.8000s' "$3" | LC_ALL=C tr -c ' -~' '?' | sed 's/[\\"]/\\&/g')
            [ "$${#3}" -le 8000 ] || text="$text ... (the log has the rest)"
            printf '%s' "$1" >"$QUORUS_RESULTS/cause"
            printf '{"retryable": %s, "message": "%s"}' "$2" "$text" >"$QUORUS_FAILURE"
            exit $((code ? code : 1))
          }
          send
          # curl sends nothing after a refused recipient. That is right if the refusal is temporary, because the next attempt reaches all.
          case $code:$reply in 0:*) ;; *:5*) [ -z "$refused" ] || send --mail-rcpt-allowfails ;; esac
          if [ "$code" = 0 ]; then
            [ -z "$refused" ] || fail MailPartlySent false "the server refused $refused; the other recipients got the mail"
            exit 0
          fi
          cause=$(grep -a -E '^(curl: |.*curl: .*not found)' "$work/dialog" | head -n 1)
          case $reply in 5*) retryable=false ;; *) retryable=true ;; esac
          # The reply to a login can repeat the encoded password.
          [ "$code" != 67 ] || fail MailLogin $retryable "$cause; the server answered $(printf '%.3s' "$reply")"
          [ -z "$refused" ] || fail MailRefused $retryable "$cause; the server refused $refused"
          case $reply in [45]*) fail MailRefused $retryable "$cause; the server answered $reply" ;; esac
          printf '%s\n' "$cause" >&2
          exit $code
        results: {cause: {default: ""}}
