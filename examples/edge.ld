/* A panic ends a small node at once, so it needs no tables to unwind the stack with. */
SECTIONS { /DISCARD/ : { *(.eh_frame .gcc_except_table*) } } INSERT AFTER .text;

/* Code that an idle leaf broker does not run stands together, so that the system need not bring its pages into memory. */
SECTIONS {
    .text.rare : {
        *(.text.unlikely.*)
        *(.text.*backtrace* .text.*gimli* .text.*addr2line* .text.*demangle* .text.*miniz_oxide*)
        *(.text.*serde_json* .text.*Serialize* .text.*Debug* .text.*6status* .text.*flt2dec*)
        *(.text.*BalancingContext* .text.*4sort* .text.*data_encoding* .text.*multibase*)
        *(.text.*enroute_broker*storage* .text.*enroute_broker*streams* .text.*enroute_broker*groups* .text.*enroute_broker*mesh*)
        *(.text.*enroute_matcher* .text.*enroute_covering*merge* .text.*enroute_covering*pattern*)
        *(.text.*enroute_filter*formula* .text.*enroute_filter*pattern*)
    }
} INSERT AFTER .text;
