package setup

import (
	"net"
	"regexp"
	"strings"
)

const (
	packagedUnits = "/usr/lib/systemd/system/"
	localUnits    = "/etc/systemd/system/"
	runTemplate   = packagedUnits + "dona-run@.service"
	dropIn        = ".d/10-setup.conf" // sorts before the override.conf of systemctl edit
	proxyEnv      = "/etc/dona/dona-proxy.env"

	header = "# Written by dona setup, which keeps this file if you edit it.\n"
)

// The packaged host and proxy units have Type=exec, because a drop-in may run a wrapper or an
// older program, which would never report readiness.
const notify = `[Service]
Type=notify
NotifyAccess=all
TimeoutStartSec=15min
`

const proxyDropIn = `[Unit]
Requires=dona-proxy.socket
After=dona-proxy.socket dona-host.service

` + notify + `StateDirectory=dona-proxy
StateDirectoryMode=0700
EnvironmentFile=` + proxyEnv + "\n"

const agentDropIn = `# The proxy renews its own identity, so that it can start with an expired one during an outage.
[Unit]
ConditionPathExists=/etc/dona/proxy.token
`

const operatorService = `[Unit]
Description=Renew the Dodona operator identity
Requisite=dona-host.service
After=dona-host.service

[Service]
Type=oneshot
User=dona-host
ExecStart=/usr/bin/dona-host operator ` + hostDir + "\n"

const operatorTimer = `[Unit]
Description=Renew the Dodona operator identity daily

[Timer]
OnCalendar=daily
Persistent=yes

[Install]
WantedBy=timers.target
`

func hostFiles() []file {
	return []file{
		{localUnits + hostUnit + dropIn, header + notify, 0o644, hostUnit},
		{localUnits + "dona-operator.service", header + operatorService, 0o644, ""},
		{localUnits + operatorUnit, header + operatorTimer, 0o644, operatorUnit},
	}
}

func applicationEnv(s Settings) file {
	var args []string
	if s.Health != "" {
		args = []string{"--health", s.Health}
		if s.HealthHost != "" {
			args = append(args, "--health-host", s.HealthHost)
		}
	}
	if s.Rehearse {
		args = append(args, "--rehearse")
		if len(s.Domains) > 0 {
			args = append(args, "--rehearse-url", "https://"+s.HealthHost)
		}
	}
	env := "DONA_HOST=" + s.hostAddress(grpcPort) + "\n" + wordsVariable("RUN_ARGS", args) + wordsVariable("COMMAND", s.Command)
	if net.ParseIP(s.Remote) != nil { // otherwise they see plain HTTP, and a redirect to HTTPS loops
		env += "# gunicorn and uvicorn trust the X-Forwarded-* headers of this proxy.\nFORWARDED_ALLOW_IPS=" + s.Remote + "\n"
	}
	return file{"/etc/dona/" + s.Service + ".env", header + env + "# Add the application's own variables below.\n", 0o600, ""}
}

// proxyAddresses returns the addresses of the proxy's socket unit.
func (s Settings) proxyAddresses() []string {
	if s.Listen != "" {
		return []string{s.Listen}
	}
	return []string{":443", ":80"}
}

func listenStream(address string) string {
	return "ListenStream=" + strings.TrimPrefix(address, ":") + "\n"
}

func proxyFiles(s Settings) []file {
	socket := "[Unit]\nDescription=Dodona reverse proxy socket\n\n[Socket]\nFreeBind=yes\nBindIPv6Only=both\n"
	for _, address := range s.proxyAddresses() {
		socket += listenStream(address)
	}
	socket += "\n[Install]\nWantedBy=sockets.target\n"
	env := "DONA_HOST=" + s.hostAddress(grpcPort) + "\nDONA_BOOTSTRAP=" + s.hostAddress(bootstrapPort) +
		"\nDONA_IDENTITY=" + identityDir(proxyUser) + "\n" + wordsVariable("PROXY_ARGS", proxyArgs(s))
	return []file{
		{localUnits + proxyUnit + dropIn, header + proxyDropIn, 0o644, proxyUnit},
		{localUnits + "dona-agent@proxy.service" + dropIn, header + agentDropIn, 0o644, ""},
		{localUnits + socketUnit, header + socket, 0o644, socketUnit},
		{proxyEnv, header + env, 0o600, proxyUnit},
	}
}

func proxyArgs(s Settings) []string {
	// During a restart, new connections wait until the old proxy has closed its streams.
	args := []string{"--service", s.Service, "--sticky", "--no-via", "--max-requests", "10000", "--shutdown-timeout", "5s"}
	if s.Listen != "" {
		return append(args, "--trusted-proxy", "127.0.0.1,::1")
	}
	args = append(args, "--listen", ":443", "--redirect-listen", ":80", "--acme-dir", stateDir(proxyUser)+"/acme")
	for _, domain := range s.Domains {
		args = append(args, "--domain", domain)
	}
	if s.ACMEURL != "" {
		args = append(args, "--acme-url", s.ACMEURL)
	}
	if s.ACMEEmail != "" {
		args = append(args, "--acme-email", s.ACMEEmail)
	}
	return args
}

var plainWord = regexp.MustCompile(`^[\w@%+=:,./{}-]+$`)

// wordsVariable returns a line of an EnvironmentFile. systemd unquotes the value twice: when it
// reads the file, and when it splits $NAME into the arguments of a command.
func wordsVariable(name string, words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		if quoted[i] = word; !plainWord.MatchString(word) {
			quoted[i] = "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(word) + "'"
		}
	}
	value := strings.NewReplacer(`\`, `\\`, `"`, `\"`, `$`, `\$`, "`", "\\`").Replace(strings.Join(quoted, " "))
	return name + `="` + value + "\"\n"
}
