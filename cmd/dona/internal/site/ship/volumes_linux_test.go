package ship

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
)

// fakeDocker serves the image from the directory $IMAGE. make test-guides runs the real engine.
const fakeDocker = `#!/bin/sh
case $1 in
image) cat "$IMAGE/inspect.json" ;;
cp) file=$IMAGE${2#*:}
  [ -e "$file" ] || { echo "Could not find the file" >&2; exit 1; }
  tar -cC "$(dirname "$file")" "$(basename "$file")" ;;
esac
`

func newImageSite(t *testing.T) *testSite {
	s, bin := newSite(t), t.TempDir()
	check(t, os.WriteFile(bin+"/docker", []byte(fakeDocker), 0o700))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("IMAGE", t.TempDir())
	s.Port, s.engine = "8000", container.NewEngine(engineEnv())
	return s
}

// installImage installs an image that has a file in /app/data, and a link to that at /linked.
func (s *testSite) installImage(id string, volumes ...string) string {
	ctx, root := s.t.Context(), os.Getenv("IMAGE")
	s.put(root+"/app/data/seed", id)
	check(s.t, os.Chmod(root+"/app/data", 0o777))
	_ = os.Symlink("app/data", root+"/linked") // an earlier image has created it
	s.put(root+"/inspect.json", fmt.Sprintf(`{"Id": "sha256:%s", "Config": {"User": "%d:%d", "WorkingDir": "/app", "Volumes": {"%s": {}}}}`,
		id, os.Getuid(), os.Getgid(), strings.Join(volumes, `": {}, "`)))
	draft, err := s.NewDraft(ctx)
	check(s.t, err)
	defer draft.Discard(ctx)
	check(s.t, draft.UseImage(ctx, "web", false))
	check(s.t, draft.Configure(ctx, "", nil))
	check(s.t, draft.Persist(ctx))
	name, _, err := draft.ChooseName(ctx, "", s.history)
	check(s.t, err)
	check(s.t, draft.Install(ctx, name))
	return name
}

// mounted returns the directory that a start of the version would mount at target, or "".
func (s *testSite) mounted(name, target string) string {
	image, err := container.ReadImage(s.Dir(name))
	check(s.t, err)
	spec, err := s.installedSpec(s.t.Context(), image, name)
	check(s.t, err)
	for _, word := range spec.Serve("web", "127.0.0.1:61000") {
		if source, found := strings.CutSuffix(word, ",target="+target); found {
			return strings.TrimPrefix(source, "type=bind,source=")
		}
	}
	return ""
}

func TestVolumeKeepsItsData(t *testing.T) {
	s := newImageSite(t)
	first := s.installImage("one", "/app/data/")
	data := s.mounted(first, "/app/data")
	if info, err := os.Stat(data); err != nil || info.Mode().Perm() != 0o777 {
		t.Fatalf("the volume is mounted from %q: %v, %v", data, info, err)
	}
	s.put(data+"/new", "uploaded")
	second := s.installImage("two", "/app/data")
	s.Persist = []string{"data"}
	third := s.installImage("three", "/app/data")
	check(t, s.removeDirectory(t.Context(), first))
	for _, name := range []string{second, third} {
		for file, want := range map[string]string{"/seed": "one", "/new": "uploaded"} {
			if got, err := readOptional(s.mounted(name, "/app/data") + file); got != want {
				t.Errorf("%s in %s has %q, %v; want %q", file, name, got, err, want)
			}
		}
	}
	if lacking, err := s.UnsharedPaths(third); len(lacking) > 0 || err != nil {
		t.Errorf("the version lacks %q, %v", lacking, err)
	}
	s.Persist = nil
	if lost, err := s.LostPaths(second, s.installImage("four", "/other")); !slices.Equal(lost, []string{"/app/data"}) {
		t.Errorf("an image without the volume loses %q, %v", lost, err)
	}
}

func TestWhichVolumesAreKept(t *testing.T) {
	s := newImageSite(t)
	s.Persist = []string{"data"}
	s.put(s.SharedFile(), "CONTAINER_ARGS=-v own:/own\n")
	name := s.installImage("one", "/app/data/db", "/linked", "/later", "/own", "/tmp", "/run/php")
	s.put(s.SharedFile(), "CONTAINER_ARGS=-v own:/own --tmpfs /later\n")
	for target, want := range map[string]bool{
		"/app/data": true, "/app/data/db": true, "/linked": true, "/later": false, "/own": false, "/tmp": false, "/run/php": false,
	} {
		if got := s.mounted(name, target); (got != "") != want {
			t.Errorf("%s is mounted from %q", target, got)
		}
	}
	if got, err := readOptional(s.mounted(name, "/linked") + "/seed"); got != "one" {
		t.Errorf("a volume that is a link starts with %q, %v", got, err)
	}
}
