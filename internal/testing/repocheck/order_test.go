package repocheck

import (
	"slices"
	"strings"
	"testing"
)

// order lists every folder. A package may import its own entry and those below it. An entry that
// ends in /... includes the subfolders that have no entry of their own.
//
// A test file may also import the entries of its own group, and the harness.
// docs/contributing/architecture.md describes the folders.
var order = [][]string{
	{
		harness + "/...",
		"examples/...",
		"cmd/dona-host",
		"cmd/proxy-gateway/...",
		"cmd/proxy-checker/...",
		"cmd/dona",
		"cmd/dona/internal/cli",
		"cmd/dona/internal/command/...",
		"cmd/dona/internal/cliapp/...",
		"cmd/dona/internal/demo",
		"internal/testing/pooldemo",
		"internal/testing/proxytest",
		"cmd/dona/internal/poolserve",
		"cmd/dona/internal/sidecar",
		"cmd/dona/internal/proxy/...",
		"cmd/dona/internal/register",
		"cmd/dona/internal/agent",
		"cmd/dona/internal/ui",
		"cmd/dona/internal/scaffold",
		"cmd/dona/internal/testrun",
		"cmd/dona/internal/localport",
		"cmd/dona/internal/site/...",
		"cmd/dona/internal/render",
		"cmd/dona/internal/terminal",
		"cmd/internal/...",
		".",
	},
	{
		"host",
		"host/wiring/...",
		"host/api/...",
		"host/fsck/...",
		"host/plugins/...",
		"host/notify",
		"host/apply",
		"host/delivery",
		"host/pool/...",
		"host/residency/boundaries",
		"host/service/...",
		"host/release/...",
		"host/residency/...",
		"host/planner",
		"host/healthcheck/...",
		"host/identity/...",
		"host/cluster/...",
		"host/snapshot/...",
		"host/session",
		"host/audit",
		"host/residency/regions",
		"host/config",
	},
	{
		"host/store/...",
		"host/ui",
		"host/internal/...",
	},
	{"host/internal/refusal"},
	{"builtin/..."},
	{"plugins/..."},
	{
		"sdk/plugin",
		"sdk/worker/...",
		"sdk/attest",
		"sdk/dona/donagrpc",
		"sdk/dona/donaof",
		"sdk/dona/donaotel",
		"sdk/dona",
		"internal/tunnel",
		"internal/ingress/...",
		"internal/client/hop/...",
		"internal/client/...",
		"sdk/dona/decide",
		"sdk/dona/identity",
		"sdk/dona/svidfile",
		"internal/routing/...",
		"sdk/dona/digest",
		"internal/spec/...",
		"internal/evidence/...",
		"internal/protocol/...",
		"internal/svid/...",
		"internal/process/...",
		"internal/text/...",
		"internal/socket",
		"internal/nftrules",
		"internal/pluginsources",
	},
	{"proto/..."},
}

const harness = "internal/testing"

// A rank is the position of an entry in order.
type rank struct {
	entry        string
	group, index int
}

func (r rank) above(other rank) bool {
	return r.group < other.group || r.group == other.group && r.index < other.index
}

// rankOf finds the most specific entry that includes a directory.
func rankOf(dir string) (best rank, listed bool) {
	longest := 0
	for group, entries := range order {
		for index, entry := range entries {
			folder, recursive := strings.CutSuffix(entry, "/...")
			includes := dir == folder || recursive && below(dir, folder)
			if includes && len(folder) > longest {
				best, longest = rank{entry, group, index}, len(folder)
			}
		}
	}
	return best, longest > 0
}

// directoryOf returns the directory of an import path, if it is in this module.
func directoryOf(imported string) (dir string, own bool) {
	if imported == module {
		return ".", true
	}
	return strings.CutPrefix(imported, module+"/")
}

func TestImportOrder(t *testing.T) {
	used := map[string]bool{}
	for dir, p := range packages(t) {
		from, listed := rankOf(dir)
		if !listed {
			t.Errorf("%s is not in the order of imports; move it into a listed folder, or add it to order_test.go and architecture.md", dir)
			continue
		}
		used[from.entry] = true
		for imported, files := range p.imports {
			target, own := directoryOf(imported)
			to, listed := rankOf(target)
			if !own || !listed || !to.above(from) {
				continue
			}
			allowedInTests := to.group == from.group || below(target, harness)
			for _, file := range files {
				if !allowedInTests || !strings.HasSuffix(file, "_test.go") {
					t.Errorf("%s imports %s, but %s is above %s in the order of imports", file, target, to.entry, from.entry)
				}
			}
		}
	}
	for _, entry := range slices.Concat(order...) {
		if !used[entry] {
			t.Errorf("%s has no package; remove it from the order", entry)
		}
	}
}
