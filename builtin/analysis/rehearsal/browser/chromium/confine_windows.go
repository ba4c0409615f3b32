package chromium

import (
	"os"

	"github.com/chromedp/chromedp"
)

// confine returns a new home directory. On Windows, the browser relies on its own sandbox.
func (command) confine() (home string, _ []chromedp.ExecAllocatorOption, err error) {
	home, err = os.MkdirTemp("", "dona-browser")
	return home, nil, err
}
