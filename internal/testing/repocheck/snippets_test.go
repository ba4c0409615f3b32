package repocheck

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestSnippetsCompile compiles every Go block of the manual.
func TestSnippetsCompile(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	dir, err := os.MkdirTemp(".", ".snippets") // inside the module, but hidden from ./...
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	var packages []string
	for _, page := range sourceFiles(t, os.DirFS("."), ".md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile("(?ms)^```go\n(.*?)^```").FindAllSubmatchIndex(text, -1) {
			line := 1 + bytes.Count(text[:m[2]], []byte("\n"))
			file := "main.go"
			if bytes.Contains(text[m[2]:m[3]], []byte("(t *testing.T)")) {
				file = "main_test.go"
			}
			packageDir := filepath.Join(dir, fmt.Sprint(len(packages)))
			if err := os.Mkdir(packageDir, 0o700); err != nil {
				t.Fatal(err)
			}
			code := fmt.Sprintf("//line %s:%d\n%s", page, line, text[m[2]:m[3]])
			if err := os.WriteFile(filepath.Join(packageDir, file), []byte(completeFile(code)), 0o600); err != nil {
				t.Fatal(err)
			}
			packages = append(packages, "./"+packageDir)
		}
	}
	if len(packages) < 7 {
		t.Errorf("found only %d snippets", len(packages))
	}
	if out, err := exec.Command("go", append([]string{"vet"}, packages...)...).CombinedOutput(); err != nil {
		t.Errorf("the snippets do not compile: %v\n%s", err, out)
	}
}

// completeFile turns declarations or statements into a file with the imports that they use.
func completeFile(code string) string {
	if regexp.MustCompile(`(?m)^package `).MatchString(code) {
		return code
	}
	if !regexp.MustCompile(`(?m)^(func|type|var|const) `).MatchString(code) {
		code = "func _(ctx context.Context, userID string, took time.Duration) (err error) {\n" + code + "\nreturn err\n}"
	}
	var imports strings.Builder
	for name, path := range map[string]string{
		"context": "context", "errors": "errors", "net": "net", "http": "net/http", "syscall": "syscall", "time": "time",
		"grpc": "google.golang.org/grpc", "donagrpc": module + "/sdk/dona/donagrpc", "svidfile": module + "/sdk/dona/svidfile",
		"dona": module + "/sdk/dona", "plugin": module + "/sdk/plugin", "donav1": module + "/proto/dona/v1",
		"pluginv1": module + "/proto/plugin/v1", "controlplanev1": module + "/proto/controlplane/v1",
	} {
		if regexp.MustCompile(`(^|[^\w.])` + name + `\.[A-Z]`).MatchString(code) {
			_, _ = fmt.Fprintf(&imports, "import %s %q\n", name, path)
		}
	}
	return "package snippet\n" + imports.String() + code
}
