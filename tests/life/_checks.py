"""Compare a site with its model."""

import re
from concurrent.futures import ThreadPoolExecutor

import psycopg

from tests.life._model import APP, database_of

# Of the passwords that an account had, the last ones are tried, and always the one in force.
TRIED_PASSWORDS = 3
DATABASE = re.compile(r"« \w+ »")


def differences(site, model):
    """Return everything in which the site is not what the model says."""
    reader = site.reader()
    with ThreadPoolExecutor() as pool:
        status, plan = pool.submit(site.json, "status"), pool.submit(site.json, "plan")
        found = [*_data(reader, model), *_logins(reader, model), *_trust(site, reader, model)]
    for answer, check in ((status, _status), (plan, _plan)):
        found += [str(answer.exception())] if answer.exception() else check(*answer.result(), model)
    return found


def _data(reader, model):
    locales = reader.databases()
    expected = {name: one.locale for name, one in model.databases.items()}
    if locales != expected:
        yield f"the databases are {locales}, not {expected}"
    for name in locales.keys() & expected.keys():
        if (rows := reader.rows(name)) != model.databases[name].rows:
            yield f"{name} has the rows {sorted(rows)}, not {sorted(model.databases[name].rows)}"


def _logins(reader, model):
    for account, given in model.given.items():
        name = database_of(account)
        # PgBouncer makes its clients wait for a database that does not exist.
        services = ("rw",) if name in model.absent else ("rw", "pooled")
        for password in {*given[-TRIED_PASSWORDS:], model.passwords.get(account, given[0])}:
            which = f"password {given.index(password) + 1} of {len(given)}"
            for service in services:
                link = reader.connect(service, name, account, password)
                if bool(link) != model.gets_in(account, password):
                    yield f"{account}, {which}, {service}: {'gets in' if link else 'refused'}"
                if link:
                    link.close()


def _trust(site, reader, model):
    """Check that the site's root is enough for a client exactly when the site has signed."""
    login = (APP, APP, model.passwords[APP])
    for service in ("rw", "pooled"):
        try:
            reader.connect(service, *login, sslrootcert=str(site.authority.root)).close()
            is_trusted = True
        except psycopg.OperationalError as error:
            if "certificate verify failed" not in str(error):
                raise
            is_trusted = False
        if is_trusted != model.site_authority:
            yield f"{service}: the site's root is {'enough' if is_trusted else 'refused'}"


def _status(code, status, model):
    # The problem of a database quotes its name; those of the nodes that are away are expected.
    problems = [one for one in status["problems"] if not model.away or DATABASE.search(one)]
    if status["absent_nodes"] != sorted(model.away):
        yield f"status: {status['absent_nodes']} are absent, not {model.away}"
    if not _name_exactly(problems, model.absent) or code != bool(model.absent or model.away):
        yield f"status: code {code}, {status['problems']}, and {model.absent} are absent"
    expected = ["upgrade"] if model.before_upgrade else []
    if len(model.away) > 1:
        expected.append("takeover")
    if [one["kind"] for one in status["operations"]] != expected:
        yield f"status: operations {status['operations']}"
    nodes = ["pg1", "pg2", "pg3", *(["pg4"] if model.fourth_node else [])]
    if {one["name"] for one in status["members"]} | {*model.away} != {*nodes, *model.away}:
        yield f"status: members {status['members']}"
    if model.vault_outdated not in (None, says_vault_outdated(status)):
        yield f"status: vault outdated is {model.vault_outdated}, with {status['warnings']}"


def says_vault_outdated(status):
    return any("vault.export" in warning for warning in status["warnings"])


def _plan(code, plan, model):
    if code or plan["actions"] or plan["drift"]:
        yield f"plan: code {code}, actions {plan['actions']}, drift {plan['drift']}"
    if not _name_exactly(plan["lost"], [*model.absent, *model.different]):
        yield f"plan: {plan['lost']}; absent: {model.absent}; different: {model.different}"


def _name_exactly(messages, names):
    """Tell whether there is one message for each of these databases, and no other."""
    return len(messages) == len(names) and all(f"« {one} »" in str(messages) for one in names)


def write_row(site, model, row):
    """Have each application that gets in write a row."""
    reader = site.reader()
    for name in model.present:
        if name in model.passwords and name not in model.locked:
            with reader.connect("pooled", name, name, model.passwords[name]) as link:
                link.execute("CREATE TABLE IF NOT EXISTS steps (number int PRIMARY KEY)")
                link.execute("INSERT INTO steps VALUES (%s)", [row])
            model.write(name, row)
