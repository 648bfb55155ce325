// Prints whether CPUID describes a Haswell. Only Go's own table lists the function that reads it.
package main

func signature() uint32

func main() {
	println(signature() == 0x306f2)
}
