package setup

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/spec/explore"
	"github.com/dodona-project/dodona/plugins/signingkey"
)

// Setup turns these on only for a new machine or site, so that existing ones keep their behavior.
var (
	compressFlag  = flag{"--compress", ""}
	bakeFlag      = flag{"--bake", "24h"}
	inspectFlag   = flag{"--inspect", ""}
	lastDrainFlag = flag{"--last-drain-timeout", "1s"}
)

// isNewProxy is false on a machine that has only lost its saved settings.
func (p *Plan) isNewProxy() bool {
	return p.isFirstRun() && !p.next.First.Joined() && !p.machine.exists(proxyEnv)
}

// Notes reports the switches that this run turns on, and how to turn on those that are off.
func (p *Plan) Notes() (notes []string) {
	note := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	site, env := p.Settings, applicationEnv(p.Settings.Service)
	switch {
	case site.Joined(), p.saved.First.Compress, p.machine.setsFlag(proxyEnv, "PROXY_ARGS", compressFlag.name):
	case p.next.First.Compress:
		note("The proxy compresses responses. To turn that off, add --compress=false to PROXY_ARGS in %s, and restart dona-proxy.", proxyEnv)
	default:
		note("To compress responses, add --compress to PROXY_ARGS in %s, and restart dona-proxy.", proxyEnv)
	}
	ownTimeout := p.machine.setsFlag(env, "RUN_ARGS", lastDrainFlag.name) || p.machine.setsFlag(env, "RUN_ARGS", "--drain-timeout")
	switch {
	case ownTimeout, p.saved.find(site.Service).ShortLastDrain:
	case site.ShortLastDrain:
		note("A restart of the only instance waits %s for open requests. To change that, add %s to RUN_ARGS in %s.", lastDrainFlag.value, lastDrainFlag.name, env)
	default:
		note("To restart the only instance without waiting for open streams, add %s to RUN_ARGS in %s.", joinFlags([]flag{lastDrainFlag}), env)
	}
	switch {
	case site.Joined(), p.saved.find(site.Service).Bake, p.machine.setsFlag(env, "RUN_ARGS", bakeFlag.name):
	case site.Bake:
		note("A replaced version keeps running as the standby until visitors have used the new one, for up to %s. To turn that off, add --bake 0 to RUN_ARGS in %s.", bakeFlag.value, env)
	default:
		note("To release faster, and keep a standby until visitors have used a new version, add --rehearse %s to RUN_ARGS in %s.", joinFlags([]flag{bakeFlag}), env)
	}
	switch {
	case p.saved.find(site.Service).Inspect, p.machine.setsFlag(env, "RUN_ARGS", inspectFlag.name):
	case site.Inspect:
		note("Releases compare the JSON fields of responses, and the uncaught errors in the application's output. To turn that off, add --inspect=false to RUN_ARGS in %s.", env)
	default:
		note("To also compare the JSON fields of responses, and the uncaught errors in the application's output, add --inspect to RUN_ARGS in %s.", env)
	}
	dropsLinks := p.saved.find(site.Service).Explore == explore.Links
	startsSitemap := site.Explore == explore.Sitemap && p.saved.find(site.Service).Explore != explore.Sitemap
	if startsSitemap && !p.machine.setsFlag(env, "RUN_ARGS", exploreFlag) {
		verb := "do not"
		if dropsLinks {
			verb = "no longer"
		}
		note("Rehearsals %s follow links, because a link can change data. If none of yours does, add --explore links to RUN_ARGS in %s.", verb, env)
	}
	if site.Engine != "" && p.saved.find(site.Service).Engine == "" {
		note("The unit of %s has the group docker, which is equivalent to root. Its containers do not; never mount %s or Docker's socket in them.", site.Service, stateDir(site.Service))
	}
	before := p.saved.find(site.Service)
	isAdded := func(name string) bool { return !slices.Contains(before.Persist, name) }
	if before.Service != "" && slices.ContainsFunc(site.Persist, isAdded) {
		note("A new persistent path applies from the next version. To release the stable version with it, run: dona ship %s --apply-edits", site.Service)
	}
	if p.newCluster {
		note("To add a plugin, run dona plugin cluster install FILE as root. It signs with %s, which the host's user cannot read.", signingkey.MachineFile)
	}
	return notes
}

func (m *Machine) setsFlag(file, variable, name string) bool {
	text, _ := m.read(file) // a missing file sets none
	return len(envFile(text).flagValues(variable, name)) > 0
}
