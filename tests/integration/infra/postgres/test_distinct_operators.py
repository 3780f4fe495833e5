"""The database's guard against one person acting as two is never stricter than the application's rule."""

from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from sqlalchemy import Engine, text

from infra.postgres.names import are_different_people, is_same_person
from ledger import names

# No NUL, which no text of the database has. A dotted capital I is an i to some locales, and to Unicode not.
LETTERS = st.characters(exclude_characters="\x00\u0130", exclude_categories=("Cs",))
NAMES = st.text(LETTERS, min_size=1, max_size=8)


@st.composite
def pairs(draw: st.DrawFn) -> tuple[str, str]:
    """Two names, often the same one written in another way."""
    first = draw(NAMES)
    written = st.sampled_from([first.upper(), first.lower(), first.title(), f"  {first} ", f"{first}\u200b"])
    return first, draw(st.one_of(NAMES, written))


@settings(max_examples=100, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(drawn=st.lists(pairs(), min_size=1, max_size=20))
@example(drawn=[("anna", " ANNA "), ("anna", "ben"), ("Zoë", "zoë")])
def test_operator_names_that_sql_treats_as_one_person_also_match_in_python(
    engine: Engine, drawn: list[tuple[str, str]]
) -> None:
    with engine.connect() as connection:
        rows = connection.execute(
            text(f"""
                SELECT {is_same_person("one", "other")} AS same, {are_different_people("one", "other")} AS two
                FROM unnest(CAST(:ones AS text[]), CAST(:others AS text[])) WITH ORDINALITY
                    AS given(one, other, place) ORDER BY place
            """),
            {"ones": [first for first, _ in drawn], "others": [other for _, other in drawn]},
        ).all()
    for (first, other), row in zip(drawn, rows, strict=True):
        assert row.same is not row.two
        assert not row.same or names.is_same_person(first, other), (first, other)


def test_sql_name_comparison_ignores_case_and_surrounding_spaces(engine: Engine) -> None:
    with engine.connect() as connection:
        found = connection.execute(
            text(f"SELECT {is_same_person(':one', ':other')}"), {"one": "Ada", "other": " aDA "}
        ).scalar_one()
    assert found is True
