"""Whatever a template names exists, also in a branch that no other test shows."""

from jinja2 import nodes

from holdfast.console.forms.catalogue import COMMANDS_WITH_FORMS, find_form
from holdfast.console.web import TEMPLATES
from holdfast.office.todo_list import all_kinds


def parsed_templates():
    sources = (TEMPLATES.loader.get_source(TEMPLATES, name)[0] for name in TEMPLATES.list_templates())
    return [*map(TEMPLATES.parse, sources)]


def test_every_class_that_a_template_names_is_a_command_with_a_form():
    names = {node.name for template in parsed_templates() for node in template.find_all(nodes.Name)}
    classes = {name for name in names if name[0].isupper() and not name.isupper()}
    assert len(classes) > 20
    assert classes - COMMANDS_WITH_FORMS.keys() == set()


def test_every_filter_and_imported_macro_exists():
    for template in parsed_templates():
        assert {node.name for node in template.find_all(nodes.Filter)} <= TEMPLATES.filters.keys()
        imported = {node.target: node.template.value for node in template.find_all(nodes.Import)}
        for node in template.find_all(nodes.Getattr):
            alias = getattr(node.node, "name", "")
            if alias in imported or alias.endswith("ui"):
                assert hasattr(TEMPLATES.get_template(imported[alias]).module, node.attr), (alias, node.attr)


def test_no_template_types_the_name_of_a_form():
    for template in parsed_templates():
        for call in template.find_all(nodes.Call):
            callee = getattr(call.node, "attr", None) or getattr(call.node, "name", None)
            if callee in {"action", "may_use", "form_url"}:
                assert not isinstance(call.args[0], nodes.Const), call.args[0].value
        for text in template.find_all(nodes.Const):
            assert "/actions/" not in str(text.value)


def test_every_button_of_the_to_do_list_opens_a_form():
    for kind in all_kinds().values():
        for buttons in kind.buttons.values():
            for command in buttons:
                assert find_form(command).kind is command
