// Prints Docker's default seccomp profile with io_uring allowed, as JSON for `docker run --security-opt seccomp=FILE`.
//
// go.mod pins the release of Docker's profile that it starts from.
package main

import (
	"encoding/json"
	"log"
	"os"

	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runtime-spec/specs-go"
)

func main() {
	profile := seccomp.DefaultProfile()
	profile.Syscalls = append(profile.Syscalls, &seccomp.Syscall{
		LinuxSyscall: specs.LinuxSyscall{
			Names:  []string{"io_uring_enter", "io_uring_register", "io_uring_setup"},
			Action: specs.ActAllow,
		},
		Comment: "What Thalweg needs beside Docker's default.",
	})
	encoder := json.NewEncoder(os.Stdout)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(profile); err != nil {
		log.Fatal(err)
	}
}
