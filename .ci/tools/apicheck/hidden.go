package main

import (
	"fmt"
	"go/types"
	"slices"
	"strings"
)

// hiddenTypes lists the types of a module that its supported API exposes, but that users cannot
// name through a supported package.
func hiddenTypes(module string, supported map[string]*types.Package) (problems []string) {
	nameable := map[*types.TypeName]bool{}
	var api []types.Object
	for _, p := range supported {
		for _, name := range p.Scope().Names() {
			object := p.Scope().Lookup(name)
			if !object.Exported() || isUnsupported(module, p.Path(), name) {
				continue
			}
			api = append(api, object)
			_, isType := object.(*types.TypeName)
			if named, ok := types.Unalias(object.Type()).(*types.Named); ok && isType {
				nameable[named.Obj()] = true
			}
		}
	}
	for _, object := range api {
		used := usedTypes{}
		used.add(object.Type())
		if _, isType := object.(*types.TypeName); isType {
			used.addMembers(object.Type())
		}
		for name := range used {
			// An unexported type is opaque on purpose, like the argument of an option.
			isOwn := name.Exported() && strings.HasPrefix(name.Pkg().Path(), module+"/")
			if isOwn && !nameable[name] {
				problems = append(problems, fmt.Sprintf("%s: %s: exposes %s, which is not supported", object.Pkg().Path(), object.Name(), name.Type()))
			}
		}
	}
	return problems
}

// usedTypes is the set of named types that a declaration mentions.
type usedTypes map[*types.TypeName]bool

// addMembers adds the types of t's exported fields and methods.
func (u usedTypes) addMembers(t types.Type) {
	u.add(t.Underlying())
	for method := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		if method.Obj().Exported() {
			u.add(method.Type())
		}
	}
}

func (u usedTypes) add(t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		u[t.Obj()] = true
		for argument := range t.TypeArgs().Types() {
			u.add(argument)
		}
	case *types.Map:
		u.add(t.Key())
		u.add(t.Elem())
	case interface{ Elem() types.Type }: // a pointer, slice, array or channel
		u.add(t.Elem())
	case *types.Signature:
		for _, v := range slices.AppendSeq(slices.Collect(t.Params().Variables()), t.Results().Variables()) {
			u.add(v.Type())
		}
	case *types.Struct:
		for field := range t.Fields() {
			if field.Exported() {
				u.add(field.Type())
			}
		}
	case *types.Interface:
		for method := range t.Methods() {
			if method.Exported() {
				u.add(method.Type())
			}
		}
	}
}
