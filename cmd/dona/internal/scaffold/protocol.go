package scaffold

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// protocolFiles returns the .proto files that a kind of plugin requires, without the well-known
// types, which every protobuf library has.
func protocolFiles(kind string) []protoreflect.FileDescriptor {
	files := []protoreflect.FileDescriptor{pluginv1.File_plugin_v1_lifecycle_proto, pluginv1.File_plugin_v1_analysis_proto}
	if kind == "probe" {
		files[1] = pluginv1.File_plugin_v1_probe_proto
	}
	for i := 0; i < len(files); i++ {
		for _, file := range importsOf(files[i]) {
			if !isWellKnown(file) && !slices.Contains(files, file) {
				files = append(files, file)
			}
		}
	}
	return files
}

func importsOf(file protoreflect.FileDescriptor) (files []protoreflect.FileDescriptor) {
	for i := range file.Imports().Len() {
		files = append(files, file.Imports().Get(i).FileDescriptor)
	}
	return files
}

func isWellKnown(file protoreflect.FileDescriptor) bool {
	return strings.HasPrefix(file.Path(), "google/protobuf/")
}

// addProtoSources adds the .proto files, whose comments document the fields.
func (p *project) addProtoSources() {
	for _, file := range protocolFiles(p.Kind) {
		p.add("dodona/proto/"+file.Path(), p.source("proto/"+file.Path()))
	}
}
