//! All public paths that `quorus-client` and `quorus-spec` had in 0.4.0. If one is gone, the tests don't compile.

#![expect(unused_imports, reason = "the imports are the test")]

mod client {
    use quorus_client::{
        ApiError, CancelReason, Cancellation, CheckpointError, Client, Connect, CredentialSource, DEFAULT_ENDPOINT, Encryption,
        EncryptionError, Error, LeaseLost, Ledger, LedgerEntry, LedgerError, LedgerEvent, MESSAGE_BYTES_MAX, OnRetry, Options, Output,
        PAYLOAD_BYTES_MAX, Price, PriceError, Received, Retrying, RunWatch, Secrets, StartedRun, TaskContext, TaskError, Tls, Violation,
        Worker, WorkerBuilder, WorkerError, WorkerState, content_digest, credential_problem, exit_code, export_replica, is_final,
        monotonic_us, v1,
    };
}

mod client_executors {
    use quorus_client::executors::{Exec, exec, replay};
}

mod client_executors_container {
    use quorus_client::executors::container::{
        Containers, EngineSettings, Extras, ImagePattern, PodSettings, PodTemplate, Profile, Profiles, Pull, Rules, RunVolumes, Settings,
        TASK_TYPE, Transfer, WorkerState, guard, run_option,
    };
}

mod client_executors_exec {
    use quorus_client::executors::exec::{CAPTURE_BYTES_DEFAULT, Exec, TASK_TYPE, exec, exec_with_files};
}

mod client_executors_replay {
    use quorus_client::executors::replay::{TASK_TYPE, replay};
}

mod client_files {
    use quorus_client::files::{
        FileError, FileErrorKind, Files, IN, NAME_BYTES_MAX, OUT, OUTPUTS_MAX, Origin, RunFiles, Storage, StoredFile, StoredRun, WholeLog,
        fetch_from_node,
    };
}

mod spec {
    use quorus_spec::{
        API_VERSION, CLAIMS, DEFAULT_NAMESPACE, Diagnostic, DurationError, EventCounter, ExplainError, Explanation, ItemWorkflow, KIND,
        KeyTemplate, Library, Loaded, Member, NOTIFIER_ROOTS, NeededFormat, Objective, POLICY_TEXT_BYTES_MAX, Plan, Problem, Read,
        ReadResource, Related, SHIPPED, SHIPPED_NAMESPACE, Schema, Severity, SourceMap, Span, TEMPLATE_KIND, TEXT_BYTES_MAX, Violation,
        about, access_problems, applied_workflow, calendar_day, calendar_days, calendar_problems, canonical, canonical_template, check,
        compile, compile_match, compile_policy, copy_digest, copy_of, defined_twice, diagnose, expanded, explain, format_duration,
        has_effect, has_write_only, item_workflow, json_schema, kind_name, limit_problems, load, load_all, login_scopes, matched_run,
        members, messages, needed_format, notifier_problems, parse_duration, place, planned_step, read, read_all, read_resource,
        read_resources, redact, render_all, secrets_in, shipped_templates, slo_problems, stored_policy, syntax, to_json_value, to_yaml,
        value_to_yaml, with_defaults, without_write_only,
    };
}

mod spec_applying {
    use quorus_spec::applying::{Applied, Call, Definition, KINDS, Kind, SET_LABEL, Stored, children, depths, documents, plain};
}

mod spec_argo {
    use quorus_spec::argo::{Converted, Imported, Outcome, import};

    #[test]
    fn a_definition_is_converted_as_a_whole_or_refused_with_its_callers() {
        let document = |kind: &str, name: &str, spec: &str| {
            format!("---\n{{apiVersion: argoproj.io/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {spec}}}\n")
        };
        let sizes = |more: &str| {
            let library =
                document("WorkflowTemplate", "tools", &format!("{{templates: [{{name: good, container: {{image: i}}}}, {more}]}}"));
            let caller = "{entrypoint: main, templates: [{name: main, steps: [[{name: a, templateRef: {name: tools, template: good}}]]}]}";
            let size = |Imported { source: _, kind: _, name: _, outcome }| match outcome {
                Outcome::Converted(Converted { definitions, profiles: _, notes: _ }) => definitions.len(),
                Outcome::Refused(_) | Outcome::Other => 0,
            };
            import(&[("argo.yaml", &(library + &document("Workflow", "w", caller)))]).into_iter().map(size).collect::<Vec<_>>()
        };
        assert_eq!(sizes("{name: other, container: {image: j}}"), [2, 1]);
        assert_eq!(sizes("{name: other, daemon: true, container: {image: j}}"), [0, 0]);
    }
}

mod spec_comparison {
    use quorus_spec::comparison::{Aspect, Comparison, Difference, Obstacle, Side, Step, Values, good_runs, is_good};
}

mod spec_export {
    use quorus_spec::export::{end_line, event_line, run_line};
}

mod spec_json {
    use quorus_spec::json::{DynamicCodec, Mistake, http_path, methods, openapi, read, write};
}

mod spec_render {
    use quorus_spec::render::{POOL, dynamic, value};
}

mod spec_report {
    use quorus_spec::report::{
        By, Compared, Figures, MANUAL_MINUTES, Outcome, Period, Report, Results, amount, counted_duration, figure_notes, instant,
        is_redrive, is_whole_run, millis, removed_notes, run_of_firing, success, timestamp,
    };
}

mod spec_states {
    use quorus_spec::states::{
        Items, Outline, Rollback, Settled, States, WAITS_FOR_APPROVAL, asks_people, compensation_inside, has_begun, is_loop,
        lists_remaining, mark_repairs, needs_plan, of_run, of_step, rollbacks, run_status, scope_compensation, step_status,
        workflow_of_run,
    };
}

mod spec_text {
    use quorus_spec::text::{
        Reason, RollbackLine, ShardGroup, WorkStop, Would, after_colour, amount, approvals, between, breaker, brief, budget, budget_use,
        call, clock, command_line, cut, event, failure, firing_reason, groups_summary, hold, is_copied, lacking_replicas, lacks_replica,
        limit_target, lower, move_progress, move_reason, moved_shards, named, named_failure, namespace_option, newer_version, not_undone,
        overlap, override_scope, owner, payload, person, plural, policy_mode, policy_point, rate, run_status, schedule_timing,
        shard_groups, shard_names, shard_numbers, shard_problem, shared_budget, shell_word, slo_demand, slo_left, slo_state, span,
        step_kind, step_status, steps_ended, time, tries, trigger_auth, trigger_format, trigger_source, trigger_start, usage, violation,
        with_secret_names, with_secrets_masked, without_colours, work_stop, would,
    };
}

mod spec_text_tree {
    use quorus_spec::text::tree::{label, ordered};
}

mod spec_wfformat {
    use quorus_spec::wfformat::{Contradiction, Error, Imported, import};
}
