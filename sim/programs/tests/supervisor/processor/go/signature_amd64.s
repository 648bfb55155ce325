TEXT ·signature(SB), 4, $0-4
	MOVL $1, AX
	CPUID
	MOVL AX, ret+0(FP)
	RET
