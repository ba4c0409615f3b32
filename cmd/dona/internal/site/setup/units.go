package setup

import "strings"

const (
	packagedUnits = "/usr/lib/systemd/system/"
	localUnits    = "/etc/systemd/system/"
	runTemplate   = packagedUnits + "dona-run@.service"
	dropIn        = ".d/10-setup.conf" // sorts before the override.conf of systemctl edit

	header = "# Written by dona setup, which keeps this file if you edit it.\n"
)

// The packaged host and proxy units have Type=exec, because a drop-in may run a wrapper, which
// would never report readiness.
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
		{name: localUnits + hostUnit + dropIn, text: header + notify, mode: 0o644, unit: hostUnit},
		{name: localUnits + "dona-operator.service", text: header + operatorService, mode: 0o644},
		{name: localUnits + operatorUnit, text: header + operatorTimer, mode: 0o644, unit: operatorUnit},
	}
}

func applicationUnit(service string) string { return localUnits + service + "@.service" }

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
	return []file{
		{name: localUnits + proxyUnit + dropIn, text: header + proxyDropIn, mode: 0o644, unit: proxyUnit},
		{name: localUnits + "dona-agent@proxy.service" + dropIn, text: header + agentDropIn, mode: 0o644},
		{name: localUnits + socketUnit, text: header + socket, mode: 0o644, unit: socketUnit},
		proxyFlagsDropIn(s),
	}
}
