# Starts a run for each new object in a bucket. The nodes need the secrets s3_key_id and s3_secret_key.
api_version: quorus/v1
kind: Trigger
metadata: {name: new-objects}
spec:
  poll:
    workflow: list-objects
    every: 30s
    input: {bucket: "http://127.0.0.1:8333/uploads", region: us-east-1, prefix: incoming/}
  # An object that is replaced is a new event.
  event_id: "${hash.sha256(json.encode([event.body.key, event.body.etag, event.body.modified]))}"
  start: {workflow: handle-object}
---
api_version: quorus/v1
kind: Workflow
metadata:
  name: list-objects
  description: Reads one page of a bucket's list, and returns the objects that may be new
spec:
  # S3 lists by name, and a new object can have any name. So a pass reads all pages, one in each poll.
  input_schema:
    required: [bucket, region]
    properties:
      bucket: {type: string, description: "such as https://uploads.s3.eu-central-1.amazonaws.com"}
      region: {type: string}
      prefix: {type: string, default: ""}
      page_size: {type: integer, minimum: 1, maximum: 250, default: 250}
      longest_upload: {type: string, default: 1h, description: "S3 dates an object by the start of its upload, and lists it only after the end"}
      cursor:
        description: "`since`: older objects are known; `began`: when this pass began; `token`: its next page"
        default: {since: "1970-01-01T00:00:00Z"}
  steps:
    - id: list
      http:
        url: "${input.bucket}"
        query:
          list-type: 2
          encoding-type: url
          prefix: "${input.prefix}"
          max-keys: "${input.page_size}"
          continuation-token: "${input.cursor.?token.orValue(null)}"
        auth:
          aws: {service: s3, region: "${input.region}", key_id: "${secrets.s3_key_id}", secret_key: "${secrets.s3_secret_key}"}
        allow_private: true
    - id: check
      needs: [list]
      if: "!steps.list.output.body.contains('<ListBucketResult')"
      fail: {type: NoBucket, message: "${input.bucket} does not answer with a list of objects"}
    - id: page
      needs: [list, check]
      set:
        # Keys are encoded as in a form, so they have no characters of XML.
        objects: >-
          ${steps.list.output.body.split('<Contents>').filter(part, part.contains('</Contents>')).map(part, {
            'key': url.decode(part.split('<Key>')[1].split('<')[0].replace('+', ' ')),
            'bytes': int(part.split('<Size>')[1].split('<')[0]),
            'etag': part.split('<ETag>')[1].split('<')[0].replace('&quot;', '').replace('&#34;', '').replace('"', ''),
            'modified': part.split('<LastModified>')[1].split('<')[0]})}
        more: "${steps.list.output.body.contains('<IsTruncated>true<')}"
        tokens: >-
          ${steps.list.output.body.split('<NextContinuationToken>').filter(part, part.contains('</NextContinuationToken>')).map(part,
            part.split('<')[0].replace('&#34;', '"').replace('&#39;', "'").replace('&#x9;', '\t').replace('&#xA;', '\n').replace('&#xD;', '\r')
            .replace('&lt;', '<').replace('&gt;', '>').replace('&amp;', '&'))}
        # The clock of the storage also dates the objects.
        began: "${has(input.cursor.began) ? timestamp(input.cursor.began) : steps.list.output.headers.date.parseTime('%a, %d %b %Y %T %Z')}"
  output:
    events: "${steps.page.output.objects.filter(object, timestamp(object.modified) >= timestamp(input.cursor.since))}"
    more: "${steps.page.output.more}"
    # `since` never moves back, or objects before `first_cursor` would start runs.
    cursor: >-
      ${steps.page.output.more
        ? {'since': input.cursor.since, 'began': steps.page.output.began, 'token': steps.page.output.tokens[0]}
        : {'since': string([timestamp(input.cursor.since), timestamp(steps.page.output.began) - duration(input.longest_upload)].sort()[1])}}
---
api_version: quorus/v1
kind: Workflow
metadata:
  name: handle-object
  description: Stands for the work on one object
spec:
  steps:
    - {id: note, set: "${input.key} has ${input.bytes} bytes"}
  output: "${input}"
