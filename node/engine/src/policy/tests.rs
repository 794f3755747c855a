//! Tests of verdicts, and of the mistakes in policies.
