package setup

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"slices"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
)

// Setup creates the files in /etc/dona once, and they then belong to the user. Those of a machine's
// first run start with a copy of the generated values, because scripts read
// and edit them there. Such an inherited file stays as it is until one of those values changes,
// and then loses that value, so that the generated one applies.

const (
	proxyEnv     = "/etc/dona/dona-proxy.env"
	usersHeader  = "# This file is yours. It overrides the settings that dona setup generates.\n"
	forwardedIPs = "FORWARDED_ALLOW_IPS"
)

func applicationEnv(service string) string { return "/etc/dona/" + service + ".env" }

// A userFile overrides the generated flags of one command.
type userFile struct {
	name      string
	unit      string   // to restart after a change; optional
	flags     string   // the variable with the user's flags
	defaults  string   // the variable with the generated ones
	required  []string // the words of defaults that apply even if the user has replaced the rest
	old, next []flag

	original, text envFile
	inherited      bool
}

func (p *Plan) planApplicationEnv() error {
	old, site := p.saved.find(p.Settings.Service), p.Settings
	f := &userFile{
		name: applicationEnv(site.Service), flags: "RUN_ARGS", defaults: envflags.Run,
		old: runFlags(old, p.saved.First), next: runFlags(site, p.next.First),
	}
	if err := p.openUserFile(f, initialApplicationEnv(site, p.isFirstRun())); err != nil {
		return err
	}
	if old.Joined() && old.Remote != site.Remote {
		f.replaceValue("DONA_HOST", []string{old.hostAddress(grpcPort)}, site.hostAddress(grpcPort))
		f.replaceValue(forwardedIPs, []string{old.Remote}, site.Remote)
	}
	if f.inherited && !slices.Equal(old.Command, site.Command) {
		f.replaceValue("COMMAND", old.Command)
	}
	setsCommand := len(p.request.Command) > 0 && site.Engine == ""
	if own, found := f.text.words("COMMAND"); found && setsCommand && !slices.Equal(own, site.Command) {
		p.unmetf("COMMAND in %s overrides the command; delete that line to use the new one", f.name)
	}
	p.planUserFile(f)
	return nil
}

func (p *Plan) isFirstRun() bool { return p.saved.First.Service == "" }

func initialApplicationEnv(s Settings, withCopy bool) string {
	text := usersHeader + "DONA_HOST=" + s.hostAddress(grpcPort) + "\n"
	if net.ParseIP(s.Remote) != nil { // otherwise they see plain HTTP, and a redirect to HTTPS loops
		text += "# gunicorn and uvicorn trust the X-Forwarded-* headers of this proxy.\n" + forwardedIPs + "=" + s.Remote + "\n"
	}
	var args []string
	if withCopy {
		args = flagWords(runFlags(Settings{Health: s.Health, HealthHost: s.HealthHost}, Settings{}))
	}
	if s.Engine != "" {
		text += "# More flags of docker run, such as --network, go in CONTAINER_ARGS.\n"
	} else if withCopy {
		text += wordsVariable("COMMAND", s.Command)
	}
	return text + "# More flags of dona run.\n" + wordsVariable("RUN_ARGS", args) + "# Add the application's own variables below.\n"
}

func (p *Plan) planProxyEnv() error {
	old, first := p.saved.First, p.next.First
	f := &userFile{
		name: proxyEnv, unit: proxyUnit, flags: "PROXY_ARGS", defaults: envflags.Proxy, required: []string{sitesFlag.name, sitesFlag.value},
		old: proxyFlags(old), next: proxyFlags(first),
	}
	if err := p.openUserFile(f, initialProxyEnv(first, p.isFirstRun())); err != nil {
		return err
	}
	for _, domain := range old.Domains {
		if f.inherited && !slices.Contains(first.Domains, domain) {
			f.text = f.text.replaceFlag(f.flags, flag{"--domain", domain})
		}
	}
	if old.Service != "" && old.Service != first.Service {
		f.text = f.text.replaceFlag(f.flags, flag{"--service", old.Service}, "--service", first.Service)
	}
	p.planUserFile(f)
	return nil
}

func initialProxyEnv(first Settings, withCopy bool) string {
	// --sticky also keeps a visitor on one replica, for sessions in memory. --max-requests protects a small
	// machine that faces the internet. During a restart, new connections wait until the old proxy has closed its streams.
	args := []string{"--service", first.Service, "--sticky", "--no-via", "--max-requests", "10000", "--shutdown-timeout", "5s"}
	if withCopy {
		args = append(args, flagWords(proxyFlags(first))...)
		for _, domain := range first.Domains {
			args = append(args, "--domain", domain)
		}
	}
	return usersHeader + "DONA_HOST=" + first.hostAddress(grpcPort) + "\nDONA_BOOTSTRAP=" + first.hostAddress(bootstrapPort) +
		"\nDONA_IDENTITY=" + identityDir(proxyUser) + "\n# Add flags of dona proxy to these, and restart dona-proxy.\n" + wordsVariable("PROXY_ARGS", args)
}

func (p *Plan) openUserFile(f *userFile, initial string) error {
	text, err := p.machine.read(f.name)
	if errors.Is(err, fs.ErrNotExist) {
		f.text, f.inherited = envFile(initial), p.isFirstRun()
		return nil
	}
	f.original, f.text = envFile(text), envFile(text)
	firstUpgrade := p.state.Files[f.name] != ""
	f.inherited = firstUpgrade || p.state.Inherited[f.name]
	wasRemoved := func(generated flag) bool { return len(f.text.flagValues(f.flags, generated.name)) == 0 }
	if firstUpgrade && slices.ContainsFunc(f.old, wasRemoved) {
		f.text += "\n# " + envFile(f.flags) + " lacked a flag of dona setup, so the next line keeps its flags from applying.\n"
		f.text = f.text.with(f.defaults, f.required)
	}
	return err
}

// replaceValue replaces or removes a variable, unless the user has changed it.
func (f *userFile) replaceValue(name string, old []string, next ...string) {
	switch words, _ := f.text.words(name); {
	case !slices.Equal(words, old):
	case len(next) == 0:
		f.text = f.text.without(name)
	default:
		f.text = f.text.with(name, next)
	}
}

func (p *Plan) planUserFile(f *userFile) {
	_, ignoresDefaults := f.text.words(f.defaults)
	for _, old := range f.old {
		isCopy := f.inherited && old.name != exploreFlag // which setup has never written there
		if isCopy && !ignoresDefaults && !slices.Contains(f.next, old) {
			f.text = f.text.replaceFlag(f.flags, old)
		}
	}
	p.warnAboutOverrides(f, ignoresDefaults)
	switch {
	case f.original == "" && !p.machine.exists(f.name):
		p.add("create "+f.name, func(context.Context) error { return p.writeUserFile(f) })
	case f.text != f.original:
		p.add(describeUpdate(f.name, f.unit), func(context.Context) error { return p.writeUserFile(f) })
	case p.state.Files[f.name] != "":
		p.add("keep "+f.name+" as your own file", func(context.Context) error { return p.disown(f) })
	}
}

// warnAboutOverrides covers the flags that this run sets.
func (p *Plan) warnAboutOverrides(f *userFile, ignoresDefaults bool) {
	r := p.request
	for _, requested := range []flag{{"--health", r.Health}, {"--acme-email", r.ACMEEmail}} {
		if requested.value == none && len(f.text.flagValues(f.flags, requested.name)) > 0 {
			p.unmetf("%s %s does not apply, because %s in %s has that flag; remove it there", requested.name, none, f.flags, f.name)
		}
	}
	for _, generated := range f.next {
		requested := !slices.Contains(f.old, generated) || slices.Contains([]string{r.Health, r.ACMEURL, r.ACMEEmail}, generated.value)
		own := f.text.flagValues(f.flags, generated.name)
		switch {
		case !requested, generated.value == "", slices.Contains(own, generated.value):
		case generated.name == exploreFlag && r.Explore == "" && len(own) > 0: // the user has chosen
		case ignoresDefaults:
			p.unmetf("%s does not apply, because %s sets %s; delete that line, or add the flag to %s", joinFlags([]flag{generated}), f.name, f.defaults, f.flags)
		case len(own) > 0:
			p.unmetf("%s does not apply, because %s in %s has that flag; remove it there", joinFlags([]flag{generated}), f.flags, f.name)
		}
	}
}

func (p *Plan) writeUserFile(f *userFile) error {
	mode := fs.FileMode(0o600)
	if existing, err := os.Stat(p.machine.path(f.name)); err == nil {
		mode = existing.Mode().Perm()
	}
	if f.unit != "" {
		p.state.Restart[f.unit] = true
	}
	if err := p.disown(f); err != nil {
		return err
	}
	return p.machine.write(f.name, string(f.text), mode)
}

// disown forgets that version 0.4.0 generated a file, and removes the copy that it left to merge.
func (p *Plan) disown(f *userFile) error {
	if pending, err := p.machine.read(f.name + ".new"); err == nil && digest(pending) == p.state.Files[f.name] {
		if err := os.Remove(p.machine.path(f.name + ".new")); err != nil {
			return err
		}
	}
	delete(p.state.Files, f.name)
	delete(p.state.Inherited, f.name)
	if f.inherited {
		p.state.Inherited[f.name] = true
	}
	return p.state.save(p.machine)
}
