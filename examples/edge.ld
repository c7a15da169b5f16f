/* A panic ends a small node at once, so it needs no tables to unwind the stack with. */
SECTIONS { /DISCARD/ : { *(.eh_frame .gcc_except_table*) } } INSERT AFTER .text;
