package setup

import "testing"

func TestEngine(t *testing.T) {
	const dropIn = localUnits + "web@.service" + engineDropIn
	m := newMachine(t)
	r := site("example.com")
	r.Command = []string{"docker", "compose", "up"}
	m.setup(r, "").wantWarnings(t, "compose up")
	if m.exists(dropIn) {
		t.Error("a user's own command got the group docker")
	}

	r.Port = "8000"
	m.rejects(r, "requires --engine docker")
	r.Engine = "docker"
	m.rejects(r, "runs inside the container")
	r.Command = []string{"serve", "100% $x"}
	m.failing["docker version"] = ""
	m.rejects(r, "apt install docker.io")
	delete(m.failing, "docker version")

	m.setup(r, "").wantWarnings(t)
	m.setup(site(), "").wantWarnings(t)
	m.wantFile(dropIn, `"CONTAINER_PORT=8000"`)
	m.wantFile(dropIn, `"CONTAINER_COMMAND=serve '100%% $x'"`)
	m.wantFile(webFlags, `"COMMAND=docker compose up"`) // the stable version can still restart

	r.Command = []string{none}
	m.setup(r, "").wantWarnings(t, "running versions")
	m.wantFile(dropIn, `"CONTAINER_COMMAND="`)

	r = site()
	r.Engine = none
	m.setup(r, "").wantWarnings(t, "cannot start again", "compose up", "running versions")
	if m.exists(dropIn) {
		t.Error("the site has kept the group docker")
	}
}
