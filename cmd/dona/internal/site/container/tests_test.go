package container

import (
	"strings"
	"testing"
)

func TestTestsUseTheNetworkOfTheMachine(t *testing.T) {
	spec := &Spec{image: "sha256:1", flags: strings.Fields("--rm -e KEY --network shop --network-alias=web -v data:/data")}
	got := strings.Join(Engine(nil).NewTests(spec, "web", "v2").Shell("pytest", "/reports"), " ")
	const want = "docker run --name dona-test_web_v2 --interactive --no-healthcheck --network host --rm -e KEY -v data:/data " +
		"--mount type=bind,source=/reports,target=/reports --entrypoint /bin/sh sha256:1 -c umask 0; pytest"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
