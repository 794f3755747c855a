api_version: quorus/v1
kind: Template
metadata:
  name: slack
  namespace: quorus
  description: Posts a message to an incoming webhook of Slack
spec:
  input_schema:
    required: [webhook, text]
    additionalProperties: false
    properties:
      webhook: {type: string, description: "the address of the webhook, as a secret whose rule has `hosts`"}
      text: {type: string, description: the message}
      markup: {type: boolean, default: false, description: "true if Slack should read links, mentions and formatting in the text"}
  steps:
    - id: post
      http:
        url: "${input.webhook}"
        body:
          # Without these escapes, a value such as <!channel> would call everybody.
          text: "${input.markup ? input.text : input.text.replace('&', '&amp;').replace('<', '&lt;').replace('>', '&gt;')}"
          mrkdwn: "${input.markup}"
