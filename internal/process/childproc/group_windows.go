package childproc

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/windows"
)

// StopSignals are the signals that can stop a command, by name. TERM stands for Ctrl-Break.
var StopSignals = map[string]syscall.Signal{"TERM": syscall.SIGTERM}

// TerminatedCode is the exit code of a command that does not handle Terminate.
func TerminatedCode(syscall.Signal) uint32 { return uint32(windows.STATUS_CONTROL_C_EXIT) }

// Attributes gives a child its own process group.
func Attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: windows.CREATE_NEW_PROCESS_GROUP}
}

// guard puts the process in a job whose members are killed when its handle closes.
func guard(pid int) (release func(), err error) {
	process, err := windows.OpenProcess(windows.PROCESS_SET_QUOTA|windows.PROCESS_TERMINATE, false, uint32(pid))
	if err != nil {
		return nil, err
	}
	defer windows.CloseHandle(process)
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return nil, err
	}
	_, err = windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation, uintptr(unsafe.Pointer(&killOnClose)), uint32(unsafe.Sizeof(killOnClose)))
	if err == nil {
		err = windows.AssignProcessToJobObject(job, process)
	}
	if err != nil {
		_ = windows.CloseHandle(job)
		return nil, err
	}
	return func() { _ = windows.CloseHandle(job) }, nil
}

// killOnClose is global because it is passed as a uintptr and must not move.
var killOnClose = windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION{
	BasicLimitInformation: windows.JOBOBJECT_BASIC_LIMIT_INFORMATION{LimitFlags: windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE},
}

// Terminate asks every process of the group to exit.
func (g *Group) Terminate(syscall.Signal) {
	if windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, uint32(g.cmd.Process.Pid)) != nil {
		g.Kill() // there is no console
	}
}

// TerminateFromTop is Terminate, because a console event reaches the whole group.
func (g *Group) TerminateFromTop(signal syscall.Signal) (stop func()) {
	g.Terminate(signal)
	return func() {}
}

// Kill kills the command. Close kills its descendants.
func (g *Group) Kill() { _ = g.cmd.Process.Kill() }

// empty does not wait for descendants: closing the job kills them.
func (g *Group) empty() bool { return true }
