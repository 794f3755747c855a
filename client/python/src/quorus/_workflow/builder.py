"""Builds the definition of a workflow."""

import functools
import json
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Literal, Self, Unpack

from quorus._durable.entries import Options
from quorus._values import name_of
from quorus._workflow.expressions import Expr, Renderer, expr
from quorus._workflow.fields import AnyStepFields, CompensationFields, Fields, Metadata, StepFields, WorkflowFields

type Task = Callable[..., object] | str | Fields
type Needs = Sequence[Step | str | Fields]
type Child = Workflow | Callable[..., object] | str
type OnCrash = Literal["retry", "fail"]
type OnFailure = Literal["compensate", "hold"]

TASK_ATTRIBUTE = "__quorus_task__"
"""The attribute in which a registered function has its :class:`Declaration`."""

FUNCTION_LABEL = "function"
"""The label of a workflow that only calls a function."""

_NOT_YAML = re.compile("[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")
"""Definitions are read as YAML, which takes these characters only as escapes."""


@dataclass(frozen=True)
class Declaration:
    """What a function was registered with."""

    type: str
    queue: str
    undo: Sequence[Callable[..., object]]
    children: Sequence[Child]
    fields: Fields
    options: Options = Options()  # noqa: RUF009
    on_failure: OnFailure | None = None


class Step:
    """A step of a workflow. Another step that uses its ``output``, ``status`` or ``error`` needs it."""

    def __init__(self, id: str, needs: Needs, fields: Fields) -> None:
        self.id = id
        self._needs = [_need(need) for need in ([needs] if isinstance(needs, str | Step) else needs)]
        self._fields = dict(fields)

    def __repr__(self) -> str:
        return f"<Step {self.id!r}>"

    @property
    def output(self) -> Expr:
        """What the step returned, or null if it did not succeed."""
        return Expr(f"steps.{self.id}.output")

    @property
    def status(self) -> Expr:
        """How the step ended, as a word."""
        return Expr(f"steps.{self.id}.status")

    @property
    def error(self) -> Expr:
        """The ``type`` and ``message`` of its failure, or null."""
        return Expr(f"steps.{self.id}.error")

    def compensate(
        self,
        task: Task,
        input: object = None,
        *,
        queue: str | None = None,
        on_crash: OnCrash | None = None,
        **fields: Unpack[CompensationFields],
    ) -> Self:
        """Undo the step with a task if the run fails later. Expressions read the step as ``self``."""
        compensation = _task_fields(task, input, queue, on_crash)
        compensation.update(fields)
        own = self._fields.get("task", {}).get("type")
        undo = self._fields.get("compensate", {}).get("task", {})
        if undo.get("type") == f"{own}.undo":
            if compensation["task"]["type"] != undo["type"]:
                raise ValueError(f"the step {self.id!r} is compensated by the undo functions of its task")
            compensation = self._fields["compensate"] | compensation | {"task": undo | compensation["task"]}
        self._fields["compensate"] = compensation
        return self

    def _render(self, renderer: Renderer) -> dict[str, Any]:
        fields = dict(self._fields)
        # A compensation runs after all steps, so what it reads orders nothing.
        compensation = Renderer(in_template=renderer.in_template).fields({"compensate": fields.pop("compensate", None)})
        return renderer.fields(fields) | compensation


class Scope:
    """A list of steps. Fields have the names that they have in YAML, with ``_`` after a keyword: ``if_``."""

    def __init__(self) -> None:
        self._steps: list[Step] = []
        self._templates: list[StepTemplate] = []
        self._children: list[Child] = []

    def step(
        self,
        id: str,
        task: Task,
        input: object = None,
        *,
        queue: str | None = None,
        on_crash: OnCrash | None = None,
        needs: Needs = (),
        **fields: Unpack[StepFields],
    ) -> Step:
        """Add a step that a worker executes.

        Args:
            id: Unique in the workflow.
            task: A function that a worker has registered, the type of a task, or the whole field ``task``.
            input: The field ``with``. A text stays text; values of the run come from :func:`expr` and other steps.
            queue: Default: the first queue of the function's worker, or else ``default``.
            on_crash: With ``fail``, the task is executed at most once. Default: ``retry``.
            needs: Steps to wait for, beside those whose results the step uses.
            **fields: Other fields of the step.
        """
        own = _task_fields(task, input, queue, on_crash)
        if callable(task):
            declared = declaration_of(task)
            own |= declared.fields
            self._children += declared.children
            if declared.undo:
                undo = {name: value for name, value in own["task"].items() if name not in {"children", "on_crash"}}
                own["compensate"] = {"task": undo | {"type": f"{declared.type}.undo"}, "with": _undo_input(input)}
        return self._append(Step(id, needs, own | fields))

    def add(self, id: str, *, needs: Needs = (), **fields: Unpack[AnyStepFields]) -> Step:
        """Add a step of another kind, such as ``add("pause", wait={"for": "5m"})``."""
        return self._append(Step(id, needs, fields))

    def use(
        self,
        id: str,
        template: StepTemplate | str,
        input: object = None,
        *,
        defaults: Fields | None = None,
        needs: Needs = (),
        **fields: Unpack[StepFields],
    ) -> Step:
        """Add a step that executes the steps of a template.

        Args:
            id: Unique in the workflow.
            template: One that is built in code, or the name of a shared one, such as ``quorus/slack``.
            input: The field ``with``: the parameters.
            defaults: Settings for the steps of the template, such as their queue.
            needs: Steps to wait for, beside those whose results the parameters use.
            **fields: Other fields of the step.
        """
        use = {"name": template if isinstance(template, str) else template.name, "defaults": defaults}
        step = self._append(Step(id, needs, {"use": use} | ({} if input is None else {"with": input}) | fields))
        if not isinstance(template, str):
            self._templates.append(template)
        return step

    def group(self, id: str, *, needs: Needs = (), **fields: Unpack[StepFields]) -> Container:
        """Add a step whose own steps succeed, fail and are retried together."""
        return self._append(Container(id, needs, fields, "group"))

    def for_each(self, id: str, items: object, *, needs: Needs = (), **fields: Unpack[StepFields]) -> Container:
        """Add a step whose own steps run for each item. They read ``expr("item")`` and ``expr("index")``."""
        return self._append(Container(id, needs, fields, "for_each").configure(in_=items))

    def repeat(self, id: str, *, needs: Needs = (), **fields: Unpack[StepFields]) -> Container:
        """Add a step whose own steps run again and again. Configure its ``until`` and ``max_iterations``.

        With ``initial`` and ``next``, the steps read ``expr("carried")``.
        """
        return self._append(Container(id, needs, fields, "repeat"))

    def _append[S: Step](self, step: S) -> S:
        if any(known.id == step.id for known in self._steps):
            raise ValueError(f"there is already a step with the id {step.id!r}")
        self._steps.append(step)
        return step

    def _find_templates(self, found: dict[str, StepTemplate]) -> None:
        """Add the templates that these steps use, at any depth."""
        for template in self._templates:
            if template.name not in found:
                found[template.name] = template
                template._find_templates(found)
            elif found[template.name] is not template:
                raise ValueError(f"two different templates have the name {template.name!r}")
        for step in self._steps:
            if isinstance(step, Container):
                step._find_templates(found)

    def _find_children(self) -> Iterator[Child]:
        """Yield what the functions of these steps start as child runs."""
        yield from self._children
        for scope in (*self._steps, *self._templates):
            if isinstance(scope, Scope):
                yield from scope._find_children()

    def _render_steps(self, outer: Renderer) -> list[dict[str, Any]]:
        rendered = []
        ancestors: dict[str, set[str]] = {}
        for step in self._steps:
            renderer = Renderer(in_template=outer.in_template)
            fields = step._render(renderer)
            outer.read_steps += renderer.read_steps
            named = [need if isinstance(need, str) else need["step"] for need in step._needs]
            used = [id for id in dict.fromkeys(renderer.read_steps) if id in ancestors]
            indirect = set[str]().union(*(ancestors.get(id, ()) for id in named + used))
            needs = step._needs + [id for id in used if id not in named and id not in indirect]
            ancestors[step.id] = indirect.union(named, used)
            rendered.append({"id": step.id} | ({"needs": needs} if needs else {}) | fields)
        return rendered


class Container(Step, Scope):
    """A step that has steps of its own."""

    def __init__(self, id: str, needs: Needs, fields: Fields, kind: str) -> None:
        Step.__init__(self, id, needs, fields)
        Scope.__init__(self)
        self._kind = kind
        self._own: dict[str, Any] = {}

    def configure(self, **fields: Any) -> Self:
        """Set fields of the container's kind, such as ``max_parallel``, ``until``, ``race`` or ``output``."""
        self._own |= fields
        return self

    def _render(self, renderer: Renderer) -> dict[str, Any]:
        own = renderer.fields(self._own, self._kind) | {"steps": self._render_steps(renderer)}
        return super()._render(renderer) | {self._kind: own}


class Definition(ABC):
    """What workflows, templates and triggers have in common."""

    _KIND: ClassVar[str]

    def __init__(self, name: str, fields: Fields) -> None:
        self.name = name
        self._spec = dict(fields)
        self.namespace: str | None = self._spec.pop("namespace", None)
        self._metadata = {field: self._spec.pop(field) for field in Metadata.__annotations__ if field in self._spec}
        self._metadata["labels"] = dict(self._metadata.get("labels") or {})

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name!r}>"

    def to_dict(self, default_namespace: str = "default") -> dict[str, Any]:
        """Return the definition as a YAML or JSON parser would."""
        namespace = self.namespace or (None if default_namespace == "default" else default_namespace)
        metadata = {"name": self.name, "namespace": namespace} | self._metadata
        given = {name: value for name, value in metadata.items() if value}
        return {"api_version": "quorus/v1", "kind": self._KIND, "metadata": given, "spec": self._render_spec()}

    def to_json(self, default_namespace: str = "default") -> str:
        """Return the definition as a text that ``quorus apply``, ``validate`` and ``test`` read."""
        text = json.dumps(self.to_dict(default_namespace), indent=2, ensure_ascii=False, allow_nan=False)
        return _NOT_YAML.sub(lambda found: f"\\u{ord(found[0]):04x}", text)

    @abstractmethod
    def _render_spec(self) -> dict[str, Any]: ...


class _WithSteps(Definition, Scope):
    """What workflows and templates have in common."""

    def __init__(self, name: str, fields: Fields) -> None:
        Definition.__init__(self, name, fields)
        Scope.__init__(self)
        self.output: object = self._spec.pop("output", None)

    def _render_body(self, renderer: Renderer, fields: Fields) -> dict[str, Any]:
        output = {} if self.output is None else renderer.fields({"output": self.output})
        return renderer.fields(fields) | {"steps": self._render_steps(renderer)} | output


class StepTemplate(_WithSteps):
    """Steps with parameters, which they read as ``expr("input")``. :meth:`Scope.use` executes them.

    Example:
        >>> greet = StepTemplate("greet")
        >>> greet.output = greet.step("mail", send_mail, expr("input.to")).output
        >>> shop.use("thank", greet, {"to": expr("input.customer")})

    A workflow contains the templates that it uses. To share one by name, give :meth:`to_json` to ``quorus apply``.
    Only then do its metadata and ``shared_with`` count.

    Attributes:
        output: The output of a use. Default: none.
    """

    _KIND = "Template"

    def __init__(
        self,
        name: str,
        *,
        input_schema: Any = None,
        output: object = None,
        shared_with: Sequence[str] | None = None,
        **metadata: Unpack[Metadata],
    ) -> None:
        super().__init__(name, {**metadata, "output": output})
        if self._spec:
            raise TypeError(f"a StepTemplate has no argument `{next(iter(self._spec))}`")
        self._input_schema = input_schema
        self._shared_with = shared_with

    def _render_spec(self) -> dict[str, Any]:
        return self._render_copy() | Renderer().fields({"shared_with": self._shared_with})

    def _render_copy(self) -> dict[str, Any]:
        return self._render_body(Renderer(in_template=True), {"input_schema": self._input_schema})


class Workflow(_WithSteps):
    """A workflow built in code. It gives the same definition as its YAML form.

    Example:
        >>> shop = Workflow("shop")
        >>> paid = shop.step("pay", charge, expr("input"))
        >>> shop.output = shop.step("ship", ship, paid.output).output

    Attributes:
        output: The result of a run. Default: none.
        finally_: The steps that run at the end of every run.
        on_attention: The steps that run when a run begins to need attention.
    """

    _KIND = "Workflow"

    def __init__(self, name: str, **fields: Unpack[WorkflowFields]) -> None:
        super().__init__(name, fields)
        self.finally_ = Scope()
        self.on_attention = Scope()
        self._function: Callable[..., object] | None = None

    @classmethod
    def of(
        cls,
        task: Callable[..., object],
        *,
        queue: str | None = None,
        on_crash: OnCrash | None = None,
        on_failure: OnFailure | None = None,
        namespace: str | None = None,
        **fields: Unpack[StepFields],
    ) -> Self:
        """Return the workflow through which a function is started alone. ``fields`` are those of its step ``main``.

        Example:
            >>> client.start(Workflow.of(checkout, retry={"max_attempts": 10}), order)
        """
        declared = declaration_of(task)
        workflow = cls(declared.type, namespace=namespace, labels={FUNCTION_LABEL: declared.type})
        if on_failure := on_failure or declared.on_failure:
            workflow._spec["on_failure"] = on_failure
        workflow.output = workflow.step("main", task, expr("input"), queue=queue, on_crash=on_crash, **fields).output
        workflow._function = task
        return workflow

    def _has_options(self) -> bool:
        """True if this is the workflow of a function, but not as the function declares it."""
        function = self._function
        return function is not None and self.to_dict() != Workflow.of(function, namespace=self.namespace).to_dict()

    def _is_repairable(self) -> bool:
        """True if this is the workflow of a repairable function."""
        return self._function is not None and declaration_of(self._function).options.repairable

    def _with_children(self, seen: set[str]) -> Iterator[Workflow]:
        """Yield the workflows that its functions start, at any depth, and then this one."""
        seen.add(self.name)
        for scope in (self, self.finally_, self.on_attention):
            for child in scope._find_children():
                if not isinstance(child, str) and child_name(child) not in seen:
                    yield from (child if isinstance(child, Workflow) else Workflow.of(child))._with_children(seen)
        yield self

    def _render_spec(self) -> dict[str, Any]:
        renderer = Renderer()
        spec = self._render_body(renderer, self._spec)
        templates: dict[str, StepTemplate] = {}
        self._find_templates(templates)
        for name, scope in (("finally", self.finally_), ("on_attention", self.on_attention)):
            if scope._steps:
                spec[name] = scope._render_steps(renderer)
                scope._find_templates(templates)
        if templates:
            spec["templates"] = {name: template._render_copy() for name, template in templates.items()}
        return spec


def declaration_of(task: object) -> Declaration:
    """Return what a function was registered with."""
    declared = getattr(task, TASK_ATTRIBUTE, None)
    if not isinstance(declared, Declaration):
        raise TypeError(f"{name_of(task)} is no task: register it with @worker.task, or name its type as a text")
    return declared


def child_name(child: Child) -> str:
    """Return the name of the workflow of a child run."""
    return (
        child if isinstance(child, str) else child.name if isinstance(child, Workflow) else declaration_of(child).type
    )


def undo_name(function: Callable[..., object]) -> str:
    """Return the name under which journals know an undo function."""
    while isinstance(function, functools.partial):
        function = function.func
    name: str = getattr(function, "__name__", "")
    if not name.isidentifier():
        raise TypeError(f"an undo function is recorded by its name, so {name_of(function)} can't be one; use `def`")
    return name


def _undo_input(input: object) -> object:
    """Nodes refuse ``self.with`` if it has a secret. The compensation then needs the expressions of the step itself.

    In a template, ``input`` may have a secret, too. But ``now`` and ``carried`` change after the step.
    """
    renderer = Renderer()
    renderer.fields({"with": input})
    roots = renderer.read_roots
    return input if "secrets" in roots or roots == {"input"} else expr("self.with")


def _need(need: Step | str | Fields) -> Any:
    if isinstance(need, Mapping):
        return {**need, "step": _need(need["step"])}
    return need.id if isinstance(need, Step) else need


def _task_fields(task: Task, input: object, queue: str | None, on_crash: OnCrash | None) -> dict[str, Any]:
    if isinstance(task, str):
        task = {"type": task}
    elif not isinstance(task, Mapping):
        declared = declaration_of(task)
        children = [child_name(child) for child in declared.children]
        task = {"type": declared.type} | ({} if declared.queue == "default" else {"queue": declared.queue})
        task = {**task, "children": children} if children else task
    task = {**task, "on_crash": on_crash} if on_crash else task
    return {"task": {**task, "queue": queue} if queue else task} | ({} if input is None else {"with": input})
