package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
)

const (
	maxConditions = 3

	longCondition  = "four or more conditions on one line; name some of them"
	untestedEffect = "the condition does not test this statement; put it on a line of its own"
)

type finding struct {
	lines   lineRange
	message string
}

// check returns the findings of a whole file, ordered by line.
func check(positions *token.FileSet, file *ast.File) (findings []finding) {
	line := func(p token.Pos) int { return positions.Position(p).Line }
	reportHeader := func(statement ast.Stmt, body *ast.BlockStmt) {
		findings = append(findings, finding{lineRange{line(statement.Pos()), line(body.Lbrace)}, untestedEffect})
	}
	operators := map[int]int{} // by line, those with both operands on that line
	for node := range ast.Preorder(file) {
		switch n := node.(type) {
		case *ast.BinaryExpr:
			logical := n.Op == token.LAND || n.Op == token.LOR
			at := line(n.OpPos)
			if !logical || line(n.Y.Pos()) != at {
				continue
			}
			operators[at]++
			if operators[at] == maxConditions {
				findings = append(findings, finding{lineRange{at, at}, longCondition})
			}
		case *ast.IfStmt:
			if hasUntestedEffect(n.Init, n.Cond) {
				reportHeader(n, n.Body)
			}
		case *ast.SwitchStmt:
			if hasUntestedEffect(n.Init, switchConditions(n)...) {
				reportHeader(n, n.Body)
			}
		case *ast.TypeSwitchStmt:
			if hasUntestedEffect(n.Init, n.Assign) {
				reportHeader(n, n.Body)
			}
		case *ast.ForStmt: // a loop may initialize variables that only its body uses
			if _, ok := n.Init.(*ast.ExprStmt); ok {
				reportHeader(n, n.Body)
			}
		}
	}
	slices.SortStableFunc(findings, func(a, b finding) int { return a.lines.first - b.lines.first })
	return findings
}

func switchConditions(s *ast.SwitchStmt) (conditions []ast.Node) {
	if s.Tag != nil {
		conditions = append(conditions, s.Tag)
	}
	for _, clause := range s.Body.List {
		for _, e := range clause.(*ast.CaseClause).List {
			conditions = append(conditions, e)
		}
	}
	return conditions
}

// hasUntestedEffect reports whether the statement in a header does anything other than
// compute values for the conditions and the body.
func hasUntestedEffect(statement ast.Stmt, conditions ...ast.Node) bool {
	tested := func(target ast.Expr) bool { return mentions(conditions, target) }
	switch s := statement.(type) {
	case nil:
		return false
	case *ast.IncDecStmt:
		return !tested(s.X)
	case *ast.AssignStmt:
		if s.Tok == token.DEFINE {
			return !slices.ContainsFunc(s.Lhs, tested) && slices.ContainsFunc(s.Rhs, callsOrReceives)
		}
		if len(s.Rhs) == 1 { // one tested result is enough, as in: x, err = f(); err != nil
			return !slices.ContainsFunc(s.Lhs, tested)
		}
		return slices.ContainsFunc(s.Lhs, func(target ast.Expr) bool { return !tested(target) })
	default: // a call, send or receive without a result
		return true
	}
}

func mentions(conditions []ast.Node, target ast.Expr) bool {
	want := types.ExprString(target)
	for _, condition := range conditions {
		for node := range ast.Preorder(condition) {
			if e, ok := node.(ast.Expr); ok && types.ExprString(e) == want {
				return true
			}
		}
	}
	return false
}

// callsOrReceives ignores built-in functions and conversions to built-in types.
func callsOrReceives(e ast.Expr) bool {
	for node := range ast.Preorder(e) {
		switch n := node.(type) {
		case *ast.CallExpr:
			if types.Universe.Lookup(types.ExprString(n.Fun)) == nil {
				return true
			}
		case *ast.UnaryExpr:
			if n.Op == token.ARROW {
				return true
			}
		}
	}
	return false
}
