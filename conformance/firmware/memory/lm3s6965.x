/* An LM3S6965: 256 KB of flash, and 64 KB of RAM for the stack, statics and heap. An image that does
   not fit fails to link. The stack is at the bottom, so that an overflow is a fault. */
MEMORY
{
  FLASH : ORIGIN = 0x00000000, LENGTH = 256K
  STACK : ORIGIN = 0x20000000, LENGTH = 24K
  RAM   : ORIGIN = 0x20006000, LENGTH = 40K
}
_stack_start = ORIGIN(STACK) + LENGTH(STACK);
_stack_end = ORIGIN(STACK);
