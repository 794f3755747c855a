# Answers the step `ask` of workflow.yaml.
package deploys

# For other environments `allow` is undefined, and OPA answers with `{}`.
allow if input.environment == "staging"

allow := startswith(input.image, "registry.example.org/") if input.environment == "production"
