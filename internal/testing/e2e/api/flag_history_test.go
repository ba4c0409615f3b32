//go:build linux

package api

import "testing"

func TestFlagHistory(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost()
	s.Sh(`seq -f '%%036g' 100000 > ids.txt; seq -f '%%036g' 2 100001 > more.txt
		printf 'service: web\nflags:\n  dark: {type: string, default: x}\n' > web.yaml`)
	// On a busy machine, writing the longest list can exceed the default timeout.
	const patientCLI = `dona() { command dona --timeout 2m "$@"; }; `
	for _, step := range []struct {
		code          int
		command, want string
	}{
		{0, "flag set web dark --type bool --match 'country in CH -> true' --owner growth --description 'Dark mode' --server-only", "growth  yes"},
		{1, "flag revert web dark", "no earlier definition"},
		{0, "flag set web dark --match 'country in DE -> true' --reason 'launch in Germany'", "country in DE"},
		{0, "flag history web dark --limit 1", "reason: launch in Germany"},
		{0, "flag history web dark --limit 1 | grep '^ *- '", "country in CH"},
		{0, "flag history web dark --limit 1 | grep '^ *+ '", "country in DE"},
		{0, "flag history web dark | grep 'change 1: create by'", "admin/operator"},
		{0, "flag delete web dark --reason obsolete && dona flag history web dark", "reason: obsolete"},
		{0, "flag revert web dark --reason oops", "change 4: revert"},
		{0, "flag list web", "none reported"},
		{0, "flag list web --json", `"info":{"description":"Dark mode","owner":"growth","server_only":true}`},
		{0, "explain web --flag dark --attr country=DE", "is true"},
		{0, "flag set web dark --disabled && dona flag revert web dark --to 1", "stays disabled"},
		{0, "flag revert web dark --to 1 --enable && dona explain web --flag dark --attr country=CH", "is true"},
		{1, "flag revert web dark --expected-change 2", "was changed since you read it"},
		{0, `flag set web dark --owner "$(printf 'a\342\200\256b')" && dona flag history web dark --limit 1`, `a\u202eb`},
		{2, `flag set web dark --reason "$(printf 'a\033[2J')"`, "control character"},

		{1, "flag set web gated --type bool --match 'segment(beta) -> true'", "beta"},
		{2, "segment set web beta --owner growth", "--match"},
		{0, "segment set web beta --match '@unit in_file ids.txt' && dona segment set web beta --owner growth", "100000 values"},
		{0, "segment set web beta --match '@unit in_file more.txt' && dona segment history web beta", "change 3: update"},
		{0, "segment revert web beta && dona flag set web gated --type bool --match 'segment(beta) -> true'", "change 4: revert"},
		{0, "explain web --flag gated --unit $(head -1 ids.txt)", "is true"},
		{0, "flag delete web gated && dona segment delete web beta", "deleted segment beta of web"},
		{1, "flag revert web gated", "invalid references"},

		{0, "apply -f web.yaml --prune --reason retype && dona flag history web dark --limit 1", "reason: retype"},
		{1, "flag revert web dark --to 1", "delete it first"},
		{0, "store backup backup.db && dona store check --file backup.db && dona store check --json", `"chain":"web"`},
		{0, "attest fetch web --out report && ! grep -r 'Germany\\|country' report && echo private", "private"},
		{0, "flag delete-history web dark && dona flag history web dark", "no recorded changes"},
		{0, "service delete web", "deleted"},
		{1, "segment history web beta", "has no segment"},
	} {
		s.MustPrint(step.code, step.want, patientCLI+"dona "+step.command)
	}
}
