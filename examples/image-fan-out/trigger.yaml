# The service that takes uploads posts each batch to /hooks/default/images-uploaded. The nodes need the variable UPLOAD_TOKEN.
api_version: quorus/v1
kind: Trigger
metadata: {name: images-uploaded}
spec:
  auth: {bearer: {env: UPLOAD_TOKEN}}
  # A batch that is posted twice is processed once.
  event_id: "${event.body.batch}"
  start:
    workflow: image-fan-out
    run_id: "batch-${event.body.batch}"
    input: {source: "http://127.0.0.1:8098", images: "${event.body.images}"}
