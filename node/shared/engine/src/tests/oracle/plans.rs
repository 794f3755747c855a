//! Generates random plans for the comparison.

use proptest::prelude::*;

use super::node::{Executor, Node, NodeKind, Run};

/// The properties of a random step, before it gets an id.
#[derive(Clone, Debug)]
struct Shape {
    needs: Vec<prop::sample::Index>,
    run_on: u8,
    off: bool,
    continue_on_error: bool,
    attempts: u32,
    undo: Option<u32>,
    undoes_container: bool,
    no_return: bool,
    timeout: bool,
    form: Form,
}

#[derive(Clone, Debug)]
enum Form {
    Plain(NodeKind),
    Group(Vec<Shape>),
    Each { items: usize, parallel: usize, tolerated: usize, body: Vec<Shape> },
    Repeat { until: usize, most: usize, body: Vec<Shape> },
}

/// Generates a plan with at most `deep` levels of nested scopes, and fewer than `width` steps side
/// by side. With 3 and 7 it has a few dozen steps.
pub(super) fn plans(deep: u32, width: usize) -> impl Strategy<Value = Vec<Node>> {
    let form = leaf().prop_map(Form::Plain).prop_recursive(deep, 24, 4, move |inner| {
        let body = prop::collection::vec(shape(inner), 1..width.min(5)).boxed();
        prop_oneof![
            1 => body.clone().prop_map(Form::Group),
            1 => (0..4_usize, 1..4_usize, 0..3_usize, body.clone())
                .prop_map(|(items, parallel, tolerated, body)| Form::Each { items, parallel, tolerated, body }),
            1 => (0..4_usize, 1..4_usize, body).prop_map(|(until, most, body)| Form::Repeat { until, most, body }),
        ]
    });
    prop::collection::vec(shape(form), 1..width).prop_map(|shapes| {
        let nested = shapes.iter().any(|shape| !matches!(shape.form, Form::Plain(_)));
        Naming { next: 0, no_return: !nested }.name(&shapes)
    })
}

fn leaf() -> impl Strategy<Value = NodeKind> {
    let signal = (prop::sample::select(vec!["go", "stop"]), prop::option::of(0..2_u8), any::<bool>());
    prop_oneof![
        12 => Just(NodeKind::Task(Executor::Worker)),
        1 => Just(NodeKind::Task(Executor::Http)),
        1 => Just(NodeKind::Task(Executor::Gate)),
        1 => Just(NodeKind::Set),
        1 => Just(NodeKind::Fail),
        1 => Just(NodeKind::Wait),
        2 => signal.prop_map(|(name, only, buffered)| NodeKind::Signal { name, only, buffered }),
        2 => (1..3_usize).prop_map(|required| NodeKind::Approval { required }),
        3 => (any::<bool>(), prop::bool::weighted(0.3)).prop_map(|(undoes, stays)| NodeKind::Child { undoes, stays }),
    ]
}

fn shape(form: impl Strategy<Value = Form> + 'static) -> impl Strategy<Value = Shape> {
    (
        prop::collection::vec(any::<prop::sample::Index>(), 0..3),
        (0..12_u8, prop::bool::weighted(0.04), prop::bool::weighted(0.2)),
        (1..4_u32, prop::option::of(1..3_u32), prop::bool::weighted(0.2)),
        (prop::bool::weighted(0.05), prop::bool::weighted(0.25)),
        form,
    )
        .prop_map(|(needs, (run_on, off, continue_on_error), (attempts, undo, undoes_container), (no_return, timeout), form)| Shape {
            needs,
            run_on,
            off,
            continue_on_error,
            attempts,
            undo,
            undoes_container,
            no_return,
            timeout,
            form,
        })
}

/// Assigns ids to the steps of a plan.
struct Naming {
    next: u32,
    no_return: bool,
}

impl Naming {
    fn name(&mut self, shapes: &[Shape]) -> Vec<Node> {
        let mut nodes: Vec<Node> = Vec::new();
        for (index, shape) in shapes.iter().enumerate() {
            let mut needs: Vec<usize> = if index == 0 { vec![] } else { shape.needs.iter().map(|need| need.index(index)).collect() };
            needs.sort_unstable();
            needs.dedup();
            let run_on = match shape.run_on {
                0 if !needs.is_empty() => Run::Failure,
                1 if !needs.is_empty() => Run::Always,
                _ => Run::Success,
            };
            let id = format!("s{}", self.next);
            self.next += 1;
            let kind = match &shape.form {
                Form::Plain(what) => what.clone(),
                Form::Group(body) => NodeKind::Group(self.name(body)),
                Form::Each { items, parallel, tolerated, body } => {
                    NodeKind::Each { items: *items, parallel: *parallel, tolerated: *tolerated, body: self.name(body) }
                }
                Form::Repeat { until, most, body } => NodeKind::Repeat { until: *until, most: *most, body: self.name(body) },
            };
            // The properties that each kind of step supports.
            let (retries, times_out, undone, no_return) = match &kind {
                NodeKind::Task(Executor::Gate) => (true, true, false, false),
                NodeKind::Task(_) => (true, true, true, self.no_return),
                NodeKind::Child { undoes, .. } => (true, true, !undoes, false),
                NodeKind::Group(_) | NodeKind::Each { .. } | NodeKind::Repeat { .. } => (true, true, shape.undoes_container, false),
                NodeKind::Signal { .. } | NodeKind::Approval { .. } => (false, true, false, false),
                NodeKind::Set | NodeKind::Fail | NodeKind::Wait => (false, false, false, false),
            };
            nodes.push(Node {
                id,
                needs,
                run_on,
                off: shape.off,
                continue_on_error: shape.continue_on_error,
                attempts: if retries { shape.attempts } else { 1 },
                undo: shape.undo.filter(|_| undone),
                no_return: shape.no_return && no_return,
                timeout: shape.timeout && times_out,
                kind,
            });
        }
        nodes
    }
}
