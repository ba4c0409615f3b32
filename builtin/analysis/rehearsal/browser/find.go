package browser

import (
	"errors"
	"os"
	"os/exec"
)

// ServicePath is where the package's units and the Helm chart provide an isolated browser.
const ServicePath = "/run/dona-browser"

// ErrNotInstalled means that Find found no program.
var ErrNotInstalled = errors.New("neither Chromium nor Chrome is installed")

// Programs lists the names of Chromium and Chrome on PATH, starting with the lightest.
func Programs() []string {
	return []string{"chromium-headless-shell", "chrome-headless-shell", "headless-shell", "google-chrome", "chromium", "chromium-browser"}
}

// Find returns the path of an installed Chromium or Chrome.
func Find() (string, error) {
	candidates := append(Programs(),
		"/Applications/Google Chrome.app/Contents/MacOS/Google Chrome",
		"/Applications/Chromium.app/Contents/MacOS/Chromium",
		os.Getenv("ProgramFiles")+`\Google\Chrome\Application\chrome.exe`,
		os.Getenv("LocalAppData")+`\Google\Chrome\Application\chrome.exe`,
	)
	for _, name := range candidates {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", ErrNotInstalled
}
