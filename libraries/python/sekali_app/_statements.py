"""Reads as much of an application's SQL as it takes to tell a write from a read. It does not see into functions."""

import re

_COMMENT = r"--[^\n]*|/\*(?!M?!).*?\*/"
_QUOTED = re.compile(
    rf"""(?P<comment>{_COMMENT})|\b[eE]'(?:[^'\\]|\\.)*'|'[^']*'|"[^"]*"|`[^`]*`|(?P<tag>\$(?!\d)\w*\$).*?(?P=tag)""",
    re.DOTALL,
)
_QUOTED_IN_MYSQL = re.compile(
    rf"""(?P<comment>{_COMMENT}|#[^\n]*)|'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|`[^`]*`""", re.DOTALL
)
_READ = "select|with|values|table|show|explain|describe|desc|declare|fetch|move|close"
_SET_UP = r"set(?!\s+(global|persist|password|statement)\b)|reset|use|pragma|attach|detach|alter\s+session"
_CONTROL = r"begin|start\s+transaction|commit|end|rollback|savepoint|release|deallocate|discard"
_HARMLESS = re.compile(rf"[\s(]*(({_READ}|{_SET_UP}|{_CONTROL})\b|$)")
_ROW_LOCK = re.compile(r"\bfor\s+(no\s+key\s+)?update\b")
_INNER_WRITE = re.compile(r"(?<![.:@$])\b(into|update|delete|insert(?!\s*\())\b")
_SAVEPOINT = re.compile(
    r"\s*(?:(savepoint)|(release|rollback)(?:\s+(?:work|transaction))?(?:\s+to)?(?:\s+savepoint)?)\s+[\"`]?([^\s\"`;]+)"
)


def is_write(sql: str, dialect: str) -> bool:
    """Returns whether a statement is anything but a read, or the set-up of a session or transaction."""
    quoted = _QUOTED_IN_MYSQL if dialect in ("mysql", "mariadb") else _QUOTED
    code = _ROW_LOCK.sub(" ", quoted.sub(lambda part: " " if part["comment"] else " ? ", sql).lower())
    return any(not _HARMLESS.match(statement) or _INNER_WRITE.search(statement) for statement in code.split(";"))


def read_savepoint(sql: str) -> tuple[str, str] | None:
    """Returns `savepoint`, `release` or `rollback` and the savepoint's name, if the statement is one of those."""
    found = _SAVEPOINT.match(re.sub(_COMMENT, " ", sql, flags=re.DOTALL).lower())
    return (found[1] or found[2], found[3]) if found else None
