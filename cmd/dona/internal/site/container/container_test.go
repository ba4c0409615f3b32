package container

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// make test-guides runs these commands with a real engine.
func newSpec(t *testing.T, variables map[string]string, ports ...string) (*Spec, error) {
	networks := map[string]string{"bridge": "172.17.0.0/16,", "shop": "10.1.0.0/24,10.1.0.254"}
	engine := Engine(func(_ context.Context, args ...string) (string, error) { return networks[args[len(args)-1]], nil })
	return engine.NewSpec(t.Context(), "web", &Image{ID: "sha256:1", Ports: ports}, variables)
}

func TestServe(t *testing.T) {
	for want, variables := range map[string]map[string]string{
		"80 -e FORWARDED_ALLOW_IPS=172.17.0.1 -e KEY sha256:1":          {"KEY": "secret", "DONA_TOKEN": "secret", "RUN_ARGS": "", "PORT": "1"},
		"80 -e FORWARDED_ALLOW_IPS=10.1.0.254 --net=name=shop sha256:1": {ArgsVariable: "--net=name=shop"},
		"90 -e FORWARDED_ALLOW_IPS sha256:1 serve :90":                  {forwardedIPs: "*", PortVariable: "90", CommandVariable: "serve :{port}"},
	} {
		spec, err := newSpec(t, variables, "80")
		if err != nil {
			t.Fatal(err)
		}
		want = "docker run --name n -p 127.0.0.1:61000:" + want[:2] + " --rm --init --pull never -e PORT=" + want
		if got := strings.Join(spec.Serve("n", "127.0.0.1:61000"), " "); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestTaskUsesAShellOnlyIfRequired(t *testing.T) {
	for command, want := range map[string]string{
		"/app migrate --to=3": "/app|id|migrate|--to=3",
		"A=1 migrate":         "/bin/sh|id|-c|A=1 migrate",
		"migrate $URL":        "/bin/sh|id|-c|migrate $URL",
		"one\ntwo":            "/bin/sh|id|-c|one\ntwo",
	} {
		if got := strings.Join((&Spec{image: "id"}).Task("n", ShellWords(command), false), "|"); !strings.HasSuffix(got, "--entrypoint|"+want) {
			t.Errorf("%q: got %q", command, got)
		}
	}
}

func TestRejectedSettings(t *testing.T) {
	for args, want := range map[string]string{
		"-p80:80":                "remove -p",
		"--restart=always":       "remove --restart",
		"--network host":         "bridge network",
		"-v /var/lib/web/:/data": "identity",
		"--mount type=bind,src=/var/lib/web,dst=/d": "identity",
		"-e 'A=1": "quote",
		"-v /var/lib/web/files:/d --pids-limit 9": "<nil>",
	} {
		if _, err := newSpec(t, map[string]string{ArgsVariable: args}, "80"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
	if _, err := newSpec(t, nil, "443", "80"); !strings.Contains(fmt.Sprint(err), "exposes 443 and 80") {
		t.Errorf("with two ports: %v", err)
	}
}

func TestWarnings(t *testing.T) {
	for command, want := range map[string]string{
		"docker compose -p shop up":                    "compose up",
		"sh -c 'cd x; /usr/bin/docker-compose up'":     "compose up",
		"docker run -p {port}:8000 web":                "all addresses",
		"podman run --publish=0.0.0.0:61000:8000 web":  "all addresses",
		"docker run -p 127.0.0.1:{port}:80 web -p 80":  "",
		"docker run -p [::1]:{port}:80 web migrate up": "",
		"./serve -p localhost:{port} compose up":       "",
	} {
		got := strings.Join(Warnings(strings.Fields(command)), "\n")
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}

func TestTemporaryVolumes(t *testing.T) {
	engine := Engine(func(context.Context, ...string) (string, error) {
		return `{"Config": {"Volumes": {"/data/": {}, "/cache": {}, "/tmp": {}, "/uploads": {}}}}`, nil
	})
	image, err := engine.Inspect(t.Context(), "web")
	if err != nil {
		t.Fatal(err)
	}
	spec := &Spec{flags: strings.Fields("-v /uploads:/data:ro --mount src=cache,dst=/cache --tmpfs /tmp:size=1m")}
	if got := spec.TemporaryVolumes(image); !slices.Equal(got, []string{"/uploads"}) {
		t.Errorf("got %q", got)
	}
}

func TestLogLimitYieldsToTheUser(t *testing.T) {
	original := daemonConfig
	daemonConfig = t.TempDir() + "/daemon.json"
	defer func() { daemonConfig = original }()
	for _, c := range []struct {
		driver, args, config string
		isLimited            bool
	}{
		{driver: "json-file", isLimited: true},
		{driver: "journald"},
		{driver: "json-file", args: "--log-driver=none"},
		{driver: "json-file", args: "--log-opt max-size=1g"},
		{driver: "json-file", config: `{"log-opts": {"max-size": "1g"}}`},
	} {
		if err := os.WriteFile(daemonConfig, []byte(c.config), 0o600); err != nil {
			t.Fatal(err)
		}
		engine := Engine(func(context.Context, ...string) (string, error) { return c.driver, nil })
		if flags, err := engine.logLimit(t.Context(), strings.Fields(c.args)); err != nil || (len(flags) > 0) != c.isLimited {
			t.Errorf("%+v: got %q, %v", c, flags, err)
		}
	}
}

// With the containerd store, every tag has a digest that equals the image's ID.
func TestOnlyARegistryIsRecordedAsTheSource(t *testing.T) {
	for _, c := range []struct {
		reference, digests, want string
		pulled                   bool
	}{
		{reference: "web:latest", digests: "web@sha256:id"},
		{reference: "web:latest", digests: "mirror.test/web@sha256:other", want: "mirror.test/web@sha256:other"},
		{reference: "docker.io/library/nginx:1", digests: "dona/web@sha256:id nginx@sha256:id", pulled: true, want: "nginx@sha256:id"},
		{reference: "registry.test:5000/web", digests: "dona/web@sha256:id registry.test:5000/web@sha256:id", pulled: true, want: "registry.test:5000/web@sha256:id"},
	} {
		image := &Image{ID: "sha256:id", digests: strings.Fields(c.digests)}
		image.RecordSource(c.reference, c.pulled)
		if image.Digest != c.want {
			t.Errorf("%+v: got %q", c, image.Digest)
		}
	}
}

func TestRestoreDoesNotPullTheVersionsOwnTag(t *testing.T) {
	engine := Engine(func(_ context.Context, args ...string) (string, error) {
		if args[0] == "pull" {
			t.Errorf("ran docker %q", args)
		}
		return "", errors.New("No such image")
	})
	if err := engine.Restore(t.Context(), &Image{ID: "sha256:id", Digest: "dona/web@sha256:id"}); !strings.Contains(fmt.Sprint(err), "load it again") {
		t.Errorf("got %v", err)
	}
}
