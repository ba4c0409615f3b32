//go:build linux && systemd

package acceptance

import (
	"strings"
	"testing"
)

// TestShipImageResults is TestShipResults for what only an image can get wrong.
func TestShipImageResults(t *testing.T) {
	a := newRealApplication(t, true)
	a.sh(t, "./prepare")
	a.setUp(t, strings.NewReplacer())
	for _, stage := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"wrong port", a.wrongPort}, {"replaced build", a.replacedBuild}, {"housekeeping", a.housekeeping},
		{"persistent paths", a.persistentPaths}, {"volume", a.volume}, {"own init", a.ownInit},
	} {
		if !t.Run(stage.name, stage.run) {
			return
		}
	}
}

// buildImage tags an image that exposes port 8000 and listens on 3000. It has the further lines of a Dockerfile.
func (a realApplication) buildImage(t *testing.T, version, lines string) {
	a.write(t, "/mnt/small/Dockerfile", "FROM busybox\nWORKDIR /app\nEXPOSE 8000\nCOPY . /app\n"+
		`CMD ["sh", "-c", "echo listening on 3000; exec httpd -f -p 3000"]`+"\n"+lines)
	a.sh(t, "cd small; echo ok | tee up index.html; echo "+version+" >version; docker build -qt "+shopImage+" .")
}

func (a realApplication) wrongPort(t *testing.T) {
	const ship = "dona ship web --image " + shopImage
	a.buildImage(t, "v1", "")
	a.exits(t, 0, "docker push -q "+shopImage+"; "+ship+` >slow.log 2>&1 &
		until grep -q 'must listen' slow.log; do kill -0 $!; sleep 0.2; done
		kill $!
		cat slow.log`, "| listening on 3000", "must listen on 0.0.0.0:8000")
	a.exits(t, 0, "dona setup web --port 3000; "+ship, "restart web@")
	a.exits(t, 0, "dona apply -f - <<<'"+quickRollouts+"'; curl -fsS https://example.com/version", "v1")
}

func (a realApplication) replacedBuild(t *testing.T) {
	a.buildImage(t, "v2", "")
	id := strings.TrimSpace(a.sh(t, "docker images -q --no-trunc "+shopImage))
	advice := "--image " + id + " --pull=false"
	a.exits(t, 0, "dona ship web --image "+shopImage, "nothing changed", advice)
	a.exits(t, 0, "dona ship web "+advice+urgently)
	a.await(t, "v2", "curl", "-fsS", "https://example.com/version")
}

func (a realApplication) housekeeping(t *testing.T) {
	a.exits(t, 0, "echo KEY=1 | dona ship web --env-file - --no-fallback"+urgently)
	name := a.stable(t)
	a.exits(t, 0, "docker inspect --format '{{.HostConfig.LogConfig}}' dona_web_"+name, "max-size:5m")
	a.exits(t, 0, "docker save -o base.tar busybox; docker image prune -af; docker load -i base.tar")
	a.prints(t, "v2\n", "dona exec web -- cat version")
	a.exits(t, 0, "systemctl restart web@"+name+"; docker image inspect --format ok dona/web:"+name)
}

func (a realApplication) persistentPaths(t *testing.T) {
	const ship = "dona ship web --image " + shopImage + " --pull=false" + urgently
	const outside = "find /opt/outside -printf '%p %u %m %s\\n'"
	a.sh(t, "mkdir /opt/outside; touch /opt/outside/file; dona setup web --persist /data --persist files; ln -s /opt/outside small/files")
	before := a.sh(t, outside)
	a.buildImage(t, "linked", "")
	a.exits(t, 1, ship, "files: it is a file or a link")

	a.sh(t, "cd small; rm files; mkdir data; echo seed >data/seed; ln -s /opt/outside data/shipped")
	a.buildImage(t, "v3", "COPY data /data\nVOLUME /data\nUSER 1000\n")
	omits(t, a.exits(t, 0, ship), "warning")
	a.exits(t, 0, "dona exec web -- sh -ec 'echo new >>/data/seed; echo kept >files/new; ln -s /opt/outside files/link; ! ls /data/shipped/file'")
	a.buildImage(t, "v4", "COPY data /data\nCOPY data /app/files/link\nUSER 1000\n")
	a.exits(t, 0, ship)
	a.prints(t, "seed\nnew\nkept\n", "dona exec web -- cat /data/seed files/new")
	a.prints(t, before, outside)
}

func (a realApplication) volume(t *testing.T) {
	const ship = "dona ship web --image " + shopImage + " --pull=false" + urgently
	const lines = "COPY data /state\nVOLUME /state\nUSER 1000\n"
	a.buildImage(t, "v5", lines)
	omits(t, a.exits(t, 0, ship), "warning")
	container := "dona_web_" + a.stable(t)
	a.exits(t, 0, "docker exec "+container+" sh -c 'echo new >>/state/seed'; systemctl restart web@"+a.stable(t))
	a.prints(t, "seed\nnew\n", "docker exec "+container+" cat /state/seed")
	a.buildImage(t, "v6", lines)
	a.exits(t, 0, ship)
	a.prints(t, "seed\nnew\n", "docker exec dona_web_"+a.stable(t)+" cat /state/seed")
}

func (a realApplication) ownInit(t *testing.T) {
	a.buildImage(t, "s6", `CMD ["sh", "-c", "[ $$ = 1 ] && exec httpd -f -p 3000; echo 's6-overlay-suexec: fatal: can only run as pid 1'; exit 100"]`)
	const ship = "dona ship web --image " + shopImage + " --pull=false"
	a.exits(t, 1, ship, "add --init=false")
	a.exits(t, 0, "echo CONTAINER_ARGS=--init=false --cap-drop AUDIT_WRITE | "+ship+" --env-file -"+urgently)
}
