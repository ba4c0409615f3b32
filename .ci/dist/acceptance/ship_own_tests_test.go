//go:build linux && systemd

package acceptance

import "testing"

// ownSuite fails unless /state starts with "good". It writes a directory of reports, as JUnit 5 does.
const ownSuite = `#!/bin/sh
if command -v curl >/dev/null; then get='curl -fsS'; else get='wget -qO-'; fi
state=$($get "$1/state")
case $state in good*) ;; *) failure="<failure>got $state with $SHARED</failure>" ;; esac
mkdir "$2"
echo "<testsuite name='shop'><testcase name='starts'/><testcase name='state'>$failure</testcase></testsuite>" >"$2/TEST-shop.xml"
`

func TestShipOwnTests(t *testing.T) {
	s := newPlainSite(t, "--health /up")
	s.write(t, "/mnt/plain/check", ownSuite)
	s.checkOwnTests(t, func(version string) string {
		s.build(t, version, "chmod +x check")
		return version
	})
}

func TestShipImageOwnTests(t *testing.T) {
	requireApplications(t)
	m := newOfflineMachine(t)
	m.installEngine(t)
	m.sh(t, `./prepare; mkdir small; docker network create shop
		dpkg --install dodona_*.deb; dona setup web --listen 127.0.0.1:8080 --health /up --engine docker
		echo CONTAINER_ARGS=--cap-drop AUDIT_WRITE --network shop >>/etc/dona/web.env`)
	m.write(t, "/mnt/small/check", ownSuite)
	m.write(t, "/mnt/small/Dockerfile", "FROM busybox\nWORKDIR /app\nEXPOSE 8000\nCOPY . /app\nUSER 4321\n"+`CMD ["httpd", "-f", "-p", "8000"]`)
	m.checkOwnTests(t, func(version string) string {
		m.sh(t, "cd small; chmod +x check; echo ok | tee up index.html; echo "+version+" >state; docker build -qt "+version+" .")
		return "--pull=false --image " + version
	})
	m.prints(t, "", "docker ps -aq --filter name=dona-test")
}

// checkOwnTests takes a function that builds a version, and returns its arguments for dona ship.
func (m *machine) checkOwnTests(t *testing.T, build func(version string) string) {
	const test = ` --test './check "{url}" {report}'`
	m.exits(t, 0, "echo SHARED=secret-12345 >>/etc/dona/web.env; dona ship web "+build("good1")+test, "the tests are skipped")
	m.sh(t, "dona apply -f - <<<'"+quickRollouts+"'")
	m.sh(t, "systemd-run sh -c 'while sleep 0.1; do curl -s http://127.0.0.1:8080/state >>/mnt/visits; done'")

	out := m.exits(t, 1, "dona ship web "+build("bad")+test, "shop > state", "got bad", "with [SHARED]")
	omits(t, out, "secret-12345")
	omits(t, m.sh(t, "cat visits"), "bad")
	m.exits(t, 0, "grep -r 'got bad' /var/lib/web/test-reports")

	m.exits(t, 0, "echo OWN=1 | dona ship web --env-file -", "keep the --test command of")
	m.prints(t, "6\n", "ls /var/lib/web/test-reports/web | wc -l")
	omits(t, m.exits(t, 0, "dona ship web "+build("good2"), "released without tests"), "DONA_RUN_TEST")
	m.prints(t, "6\n", "ls /var/lib/web/test-reports/web | wc -l")
}
