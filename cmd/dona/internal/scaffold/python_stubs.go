package scaffold

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// stubPrelude declares the methods of a message. With the library's own base class, which has no
// types unless its stubs are installed, a type checker would accept any misspelled field.
const stubPrelude = `import builtins as _b
import collections.abc as _abc
import typing as _t

_M = _t.TypeVar("_M")

class _Message:
    @classmethod
    def FromString(cls: _b.type[_M], data: _b.bytes) -> _M: ...
    def SerializeToString(self) -> _b.bytes: ...
    def CopyFrom(self: _M, other: _M) -> None: ...
    def MergeFrom(self: _M, other: _M) -> None: ...
    def HasField(self, name: _b.str) -> _b.bool: ...
    def ClearField(self, name: _b.str) -> None: ...
    def WhichOneof(self, name: _b.str) -> _t.Optional[_b.str]: ...

class _Enum:
    @classmethod
    def Name(cls, number: _b.int) -> _b.str: ...
    @classmethod
    def Value(cls, name: _b.str) -> _b.int: ...

`

// pythonKeywords cannot be declared as fields. Python code reads such a field with getattr.
var pythonKeywords = strings.Fields(`and as assert async await break class continue def del elif else except finally
	for from global if import in is lambda nonlocal not or pass raise return self try while with yield`)

// stubWriter writes the type stub of one .proto file.
type stubWriter struct {
	*bytes.Buffer
	file protoreflect.FileDescriptor
}

// scope is a file or a message.
type scope interface {
	Enums() protoreflect.EnumDescriptors
	Messages() protoreflect.MessageDescriptors
}

// pythonStub returns the .pyi file for the module of pythonModule.
func pythonStub(file protoreflect.FileDescriptor) []byte {
	w := stubWriter{pythonHeader(file), file}
	w.WriteString(stubPrelude)
	w.declarations("", file)
	return w.Bytes()
}

func (w stubWriter) line(indent, format string, args ...any) {
	_, _ = fmt.Fprintf(w, indent+format+"\n", args...)
}

func (w stubWriter) declarations(indent string, s scope) {
	for i := range s.Enums().Len() {
		enum := s.Enums().Get(i)
		w.line(indent, "class %s(_Enum):", enum.Name())
		// A value is an attribute of both its enum and the enclosing scope.
		for _, valueIndent := range []string{indent + "    ", indent} {
			for j := range enum.Values().Len() {
				w.line(valueIndent, "%s: _b.int", enum.Values().Get(j).Name())
			}
		}
	}
	for i := range s.Messages().Len() {
		if message := s.Messages().Get(i); !message.IsMapEntry() {
			w.line(indent, "class %s(_Message):", message.Name())
			w.message(indent+"    ", message)
		}
	}
}

func (w stubWriter) message(indent string, message protoreflect.MessageDescriptor) {
	w.declarations(indent, message)
	var parameters []string
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		if slices.Contains(pythonKeywords, string(field.Name())) {
			continue
		}
		attribute, parameter := w.fieldTypes(field)
		w.line(indent, "%s: %s", field.Name(), attribute)
		parameters = append(parameters, fmt.Sprintf("%s: %s = ...", field.Name(), parameter))
	}
	if len(parameters) == 0 {
		w.line(indent, "pass")
		return
	}
	w.line(indent, "def __init__(self, *, %s) -> None: ...", strings.Join(parameters, ", "))
}

// fieldTypes returns the type of a field's attribute, and the type that the constructor accepts.
func (w stubWriter) fieldTypes(field protoreflect.FieldDescriptor) (attribute, parameter string) {
	if field.IsMap() {
		types := w.valueType(field.MapKey()) + ", " + w.valueType(field.MapValue())
		return "_abc.MutableMapping[" + types + "]", "_abc.Mapping[" + types + "]"
	}
	attribute = w.valueType(field)
	parameter = attribute
	if enum := field.Enum(); enum != nil {
		var names []string
		for i := range enum.Values().Len() {
			names = append(names, fmt.Sprintf("%q", enum.Values().Get(i).Name()))
		}
		parameter = "_t.Union[_b.int, _t.Literal[" + strings.Join(names, ", ") + "]]"
	}
	if field.IsList() {
		return "_abc.MutableSequence[" + attribute + "]", "_abc.Iterable[" + parameter + "]"
	}
	return attribute, parameter
}

func (w stubWriter) valueType(field protoreflect.FieldDescriptor) string {
	switch field.Kind() {
	case protoreflect.MessageKind:
		file := field.Message().ParentFile()
		name := strings.TrimPrefix(string(field.Message().FullName()), string(file.Package())+".")
		if file != w.file {
			return pythonModuleName(file) + "." + name
		}
		return name
	case protoreflect.BoolKind:
		return "_b.bool"
	case protoreflect.StringKind:
		return "_b.str"
	case protoreflect.BytesKind:
		return "_b.bytes"
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return "_b.float"
	default: // an integer or an enum
		return "_b.int"
	}
}
