"""The steps that take a node or the preferred site away, and bring it back later."""

from citadelle.base.waiting import wait_until
from tests.life._steps import FAILBACK, KINDS, PREFERRED_SITE, QUICK, SLOW, step, take_over, when

# These steps need every node, or another one than those that may be left.
NEED_EVERY_NODE = {
    *("lose_node", "lose_site", "failover", "takeover_and_failback", "switchover", "etcd_reset"),
    *("upgrade", "update", "rotate_with_restarts", "toggle_site_authority", "tune", "down_and_up"),
    *("toggle_fourth_node", "toggle_disk", "replace_disk", "total_loss", "total_loss_and_fetch"),
    *("slot_comes_and_goes", "db_import"),
}


def choices(name, model):
    """Return the arguments with which a kind of step is possible, given the nodes that are away."""
    possible = KINDS[name].choices(model)
    if not model.away:
        return possible
    excluded = {*model.away, "backup-key"}
    if name == "node_rebuild" and model.away == PREFERRED_SITE:
        excluded.add("pg3")
    return [] if name in NEED_EVERY_NODE else [one for one in possible if one not in excluded]


def _nodes(model):
    return [] if model.before_upgrade else ["pg1", "pg2", "pg3", "etcd2", "pgbouncer1"]


@step(QUICK, _nodes)
def lose_node(site, model, node):
    """The node is frozen, since `up` would start a stopped one."""
    site.docker("pause", node)
    model.away = (node,)

    def missing():
        status = site.json("status")[1]
        states = {one["name"]: one["state"] for one in status["members"] if one["role"] != "leader"}
        is_settled = {*states.values()} == {"streaming"} and node not in states
        return None if is_settled and status["leader"] not in (None, node) else str(states)

    wait_until(missing, f"Cluster sans {node}", 120)


@step(SLOW, when(lambda m: not m.before_upgrade))
def lose_site(site, model):
    take_over(site)
    model.away = PREFERRED_SITE


@step(3 * QUICK, when(lambda m: m.away))
def bring_back(site, model):
    if model.away == PREFERRED_SITE:
        site.run("dr.failback", "--confirm", FAILBACK)
    else:
        site.docker("unpause", *model.away)
        site.run_interruptibly("up")
    model.away = ()
