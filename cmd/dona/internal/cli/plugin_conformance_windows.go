package cli

import (
	"context"

	"google.golang.org/protobuf/proto"
)

func callPlugin(context.Context, pluginCall) (proto.Message, []string, error) {
	return nil, nil, errNoHosts
}

func judge(context.Context, conformance) (*judgement, error) { return nil, errNoHosts }
