//go:build linux

package shell

import (
	"os"
	"os/exec"
	"syscall"
)

// NodePackages installs the npm packages of a directory in the repository, unless they are
// up to date, and returns its absolute path.
func (s *Sandbox) NodePackages(name string) string {
	dir := s.Checkout(name)
	lock, err := os.Open(dir) // the tests of several packages use one directory
	s.Must(err)
	defer func() { s.Must(lock.Close()) }()
	s.Must(syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
	wanted, err := os.Stat(dir + "/package.json")
	s.Must(err)
	if installed, err := os.Stat(dir + "/node_modules/.package-lock.json"); err == nil && installed.ModTime().After(wanted.ModTime()) {
		return dir
	}
	npm := exec.Command("npm", "install", "--prefer-offline", "--ignore-scripts", "--no-fund", "--no-audit", "--no-package-lock", "--loglevel=error", "--prefix", dir)
	if out, err := npm.CombinedOutput(); err != nil {
		s.Skipf("missing tool: npm (npm install failed: %v: %.200s)", err, out)
	}
	return dir
}
