package etcdctl

import "slices"

// Etcd and tenured need equally long to hash a password. The lowest cost is enough here.
var authFlags = []string{"--bcrypt-cost=4"}

const (
	asRoot  = " --user root:secret"
	asAlice = " --user alice:pw"
)

// as returns commands of a user.
func as(user string, lines ...string) []step {
	steps := commands(lines...)
	for i := range steps {
		steps[i].args += user
	}
	return steps
}

var authScenarios = []scenario{
	{name: "users and roles", flags: authFlags, masks: slices.Concat(tookMasks, []mask{remaining}), steps: slices.Concat(inFormats(nil,
		"auth status",
	), commands(
		"auth enable",
		"user add root:secret",
		"user add root:other",
		"user add alice:pw",
		"user add nobody --no-password",
		"role add web",
		"role add web",
		"role grant-permission web readwrite web/ --prefix",
		"role grant-permission web read shared",
		"role grant-permission web write inbox/ --prefix",
		"role grant-permission web read b a",
		"role grant-permission missing read x",
		"user grant-role alice web",
		"user grant-role alice web",
		"user grant-role alice missing",
		"user grant-role missing web",
	), inFormats(nil,
		"role get web", "role get missing", "role list", "user get alice", "user get missing", "user list", "user get alice --detail",
	), commands(
		"put web/a 1", "put other 1", "put shared 1",
		// Turning users on creates the role root by itself.
		"auth enable",
		"auth status",
		"get web/a",
		"put web/a 2",
		"get web/a --user alice:wrong",
		"get web/a --user missing:pw",
		"get web/a --user nobody:pw",
	), as(asAlice,
		"get web/ --prefix", "get web/ --prefix -w json", "get '' --prefix", "get web/ --from-key", "get other", "get other --count-only", "get shared",
		"get web/a --consistency=s", "get other --consistency=s",
		"put web/b 1", "put shared 2", "put inbox/1 x", "get inbox/1", "put inbox/1 y --prev-kv", "put inbox/1 --ignore-value", "del inbox/1",
		"del web/ --prefix --prev-kv", "del other",
		"compaction 2",
	), []step{
		{args: "txn" + asAlice, stdin: "version(\"web/a\") = \"0\"\n\nput web/a 3\n\nget shared\n\n"},
		{args: "txn" + asAlice, stdin: "version(\"web/a\") = \"0\"\n\nput web/a 3\n\nput other 3\n\n"},
		{args: "txn" + asAlice, stdin: "version(\"other\") = \"0\"\n\nput web/a 3\n\n\n"},
		{args: "txn" + asAlice, stdin: "version(\"shared\") = \"0\"\n\n\nget shared\n\n"},
		{args: "watch other" + asAlice, talk: []turn{{lines: untilItEnds}}},
		{args: "watch web/ --prefix --rev=2" + asAlice, talk: []turn{{lines: 15}}},
	}, commands("lease grant 100000"), as(asAlice,
		"lease grant 100000",
		"put web/l 1 --lease=$LEASE1",
		"lease timetolive $LEASE1 --keys",
	), as(asRoot,
		"put other 2 --lease=$LEASE1",
	), as(asAlice,
		"put web/m 1 --lease=$LEASE1",
		"lease timetolive $LEASE1", "lease timetolive $LEASE1 --keys", "lease keep-alive --once $LEASE1", "lease list", "lease revoke $LEASE1",
		"lease revoke 123",
	), as(asRoot,
		"lease revoke $LEASE1",
		"get '' --prefix -w json",
	), as(asAlice,
		"user list", "user get alice", "user get root", "user add bob:pw", "role list", "role get web", "role get root", "role add more",
		"alarm list", "alarm disarm", "auth disable", "endpoint hashkv", "defrag",
	), []step{
		{args: "user passwd alice --interactive=false" + asRoot, stdin: "new"},
	}, as(asAlice, "get web/a"), as(" --user alice:new", "get web/a"), as(asRoot,
		"user revoke-role alice web",
		"user revoke-role alice web",
		"user revoke-role root root",
		"user delete root",
		"role delete root",
		"role get root",
		"role revoke-permission web shared",
		"role revoke-permission web shared",
		"role delete web",
		"role delete web",
		"user delete alice",
		"user delete alice",
		"user list",
		"role list",
		"auth disable",
	), commands(
		"auth status",
		"auth disable",
		"get '' --prefix -w json",
		"user delete root",
		"user list",
	))},
}
