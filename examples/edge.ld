/* A panic ends a small node at once, so it needs no tables to unwind the stack with. */
SECTIONS { /DISCARD/ : { *(.eh_frame .gcc_except_table*) } } INSERT AFTER .text;

/* Code that an idle leaf broker does not run stands together, so that the system need not bring its pages into memory. The system
   brings 64 KiB at a time. So what the node does run, though it has one of the names further down, stands first. */
SECTIONS {
    .text.rare : {
        *(.text.unlikely.* .text.*drop_glue* .text.*Default*default* .text.*random_secrets* .text.*begin_short_backtrace*)
        *(.text.*raw_vec* .text.*5slice*starts_with* .text.*3Vec*7reserve* .text.*copy_from_slice* .text.*7Display3fmt*)
        *(.text.*bincode* .text.*enroute_types*message*Serialize* .text.*enroute_filter*serialize* .text.*collect_seq*)
        *(.text.*has_patterns* .text.*pattern_count* .text.*only_pattern* .text.*formulas_cover* .text.*is_marked*)
        *(.text.*enroute_broker*mesh* .text.*Sources* .text.*streams5below* .text.*streams4feed*)

        *(.text.*backtrace* .text.*gimli* .text.*addr2line* .text.*demangle* .text.*miniz_oxide*)
        *(.text.*serde_json* .text.*Serialize* .text.*Debug* .text.*6status* .text.*flt2dec* .text.*dec2flt*)
        *(.text.*BalancingContext* .text.*6marker8Internal* .text.*4sort* .text.*data_encoding* .text.*multibase* .text.*aes_gcm*)
        *(.text.*enroute_broker*storage* .text.*enroute_broker*streams* .text.*enroute_broker*journal*
          .text.*enroute_broker7durable* .text.*enroute_broker*stream_dispatch* .text.*enroute_broker*groups* .text.*enroute_broker8requests*)
        *(.text.*letters* .text.*Letters* .text.*Refusal* .text.*announce_step* .text.*duplicates* .text.*leaves4hear*)
        *(.text.*enroute_matcher* .text.*enroute_covering*merge* .text.*enroute_covering*pattern* .text.*covering9remainder*)
        *(.text.*enroute_filter*formula* .text.*enroute_filter*pattern* .text.*5print* .text.*4cure* .text.*value_set*)
    }
} INSERT AFTER .text;
