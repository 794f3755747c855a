# Judges the file of a workflow, before it is applied.
package workflows

deny contains "the workflow has no owner" if not input.metadata.owner

deny contains sprintf("step %s has no timeout", [step.id]) if {
	some step in input.spec.steps
	step.http
	not step.timeout
}
