package plugins

import "testing"

func TestRunDirNameIsNotReused(t *testing.T) {
	parent := t.TempDir() + "/run"
	seen := map[string]bool{}
	for range 50 {
		dir, err := openRunDir(parent)
		if err != nil {
			t.Fatal(err)
		}
		dir.close()
		if seen[dir.path] {
			t.Fatalf("%s was used twice", dir.path)
		}
		seen[dir.path] = true
	}
}
