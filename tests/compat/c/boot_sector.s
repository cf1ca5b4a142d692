# A guest of one sector. It writes a counter round a ring of sectors through the BIOS, and first verifies that each
# sector holds what the previous round wrote. On the debug port it prints `.` per round, `S` at boot and `!` on an error.
    .code16
    .set RING, 32
    .set BUFFER, 0x8000
    .set WORDS, 128
    .set DEBUG_PORT, 0xe9

    xor %ax, %ax
    mov %ax, %ds
    mov %ax, %es
    cld
    mov $'S', %al
    out %al, $DEBUG_PORT
next_round:
    movw $RING, sector
next_sector:
    mov $0x4200, %ax            # extended read
    call transfer
    call load_round
    repe scasl
    jne fail
    call load_round
    inc %eax
    rep stosl
    mov $0x4300, %ax            # extended write
    call transfer
    decw sector
    jnz next_sector
    incl round
    mov $'.', %al
    out %al, $DEBUG_PORT
    jmp next_round

load_round:
    mov round, %eax
    mov $BUFFER, %di
    mov $WORDS, %cx
    ret

transfer:
    mov $packet, %si
    mov $0x80, %dl
    int $0x13
    jc fail
    ret

fail:
    mov $'!', %al
    out %al, $DEBUG_PORT
    cli
    hlt

round:  .long 0
packet: .word 16, 1, BUFFER, 0  # its size, the number of sectors, the buffer's offset and segment
sector: .quad 0

    .org 510
    .word 0xaa55
