package prototest_test

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// A plugin's build lists these files for protoc, so a new import would leave it with a missing module.
func TestAnalysisProtocolKeepsItsFiles(t *testing.T) {
	want := []string{"dona/v1/control.proto", "dona/v1/plan.proto", "plugin/v1/analysis.proto", "plugin/v1/lifecycle.proto"}
	var got []string
	var visit func(protoreflect.FileDescriptor)
	visit = func(file protoreflect.FileDescriptor) {
		if !strings.HasPrefix(file.Path(), "google/") {
			got = append(got, file.Path())
		}
		for i := range file.Imports().Len() {
			visit(file.Imports().Get(i))
		}
	}
	visit(pluginv1.File_plugin_v1_analysis_proto)
	visit(pluginv1.File_plugin_v1_lifecycle_proto)
	slices.Sort(got)
	if got = slices.Compact(got); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
