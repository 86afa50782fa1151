//! Who can write each kind of durable state, and whose permissions then act on it. Where an actor may do more than a writer, the
//! writer must not be able to direct it.

/// The writers of some kinds of state, and the actors that rely on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trust {
    /// The permission that lets a user write the state.
    pub writers: &'static str,
    /// Whose permissions act on it.
    pub actors: &'static str,
    /// What limits a writer's use of those permissions. Empty if the writer gains none.
    pub limit: &'static str,
}

pub(crate) const BROKERS: Trust = Trust { writers: "only the brokers", actors: "the brokers", limit: "" };

pub(crate) const CLUSTER: Trust =
    Trust { writers: "`alter` or `alter-configs` on the cluster", actors: "the brokers", limit: "" };

pub(crate) const TOPICS: Trust = Trust {
    writers: "`create`, `alter` or `alter-configs` on the topic",
    actors: "the brokers, links and mirrors",
    limit: "A setting affects only its topic.",
};

pub(crate) const ERASURES: Trust =
    Trust { writers: "`delete` on the topic", actors: "the brokers", limit: "" };

pub(crate) const RECORDS: Trust = Trust {
    writers: "`write` on the topic",
    actors: "its readers, such as functions and links",
    limit: "A record cannot add a destination.",
};

pub(crate) const GROUPS: Trust = Trust {
    writers: "`read` on the group, and for positions also on the topic",
    actors: "the group's members, and links",
    limit: "A position can only skip or repeat records.",
};

pub(crate) const GROUP_SETTINGS: Trust = Trust {
    writers: "`alter-configs` on the group",
    actors: "the brokers, which write dead letters, and a planned move",
    limit: "Naming a dead-letter topic needs `write` on it. A move carries that name only with the topic.",
};

pub(crate) const DEAD_LETTERS: Trust = Trust {
    writers: "`write` on their topic",
    actors: "the user or worker that redrives",
    limit: "A queue's can only repeat a job. A function's are [checked](permissions.md#redrives).",
};

pub(crate) const TRANSACTIONS: Trust = Trust {
    writers: "`write` on the id",
    actors: "the brokers, which write markers",
    limit: "Adding a partition needs `write` on its topic.",
};

pub(crate) const SCHEMAS: Trust = Trust {
    writers: "`write` on the subject or its context",
    actors: "serializers, functions and tables",
    limit: "A lookup [skips other teams' contexts](permissions.md#schemas).",
};

pub(crate) const POOLS: Trust = Trust {
    writers: "`write` on the pool's definitions topic",
    actors: "the pool's workers, the user who redrives, and a planned move",
    limit: "**A deployer can use all permissions of the pool's workers**, after a move also in the other cluster. A redrive [adds none](permissions.md#redrives).",
};

pub(crate) const STATUS: Trust = Trust {
    writers: "`write` on the pool's status topic",
    actors: "the console, which selects a worker for a redrive",
    limit: "",
};

pub(crate) const COPIERS: Trust = Trust {
    writers: "`write` on that link's or mirror's state topic",
    actors: "the users who run it",
    limit: "Grant each user [only its own topic](../operate/runbook.md#acl-too-wide).",
};

pub(crate) const FILES: Trust = Trust {
    writers: "anyone who can write those files",
    actors: "the table's workers, or the sealer",
    limit: "Cairn's ACLs do not apply.",
};
