// Command fragile is a probe plugin that exits at startup while the file that BROKEN names exists.
package main

import (
	"context"
	"errors"
	"log"
	"os"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

func main() {
	if _, err := os.Stat(os.Getenv("BROKEN")); err == nil {
		log.Fatal("the license file is missing")
	}
	plugin.Serve(plugin.Probe("fragile", "1.0.0", func(context.Context, *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
		return nil, errors.New("this probe checks nothing")
	}))
}
